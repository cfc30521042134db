// Package wal puts a write-ahead log in front of a raft.LogStore. An append costs one write and one
// sync of a file whose size never changes. When the file is full, a checkpoint moves its entries
// to the store in one transaction and begins the next generation, which overwrites the file.
//
// Invariants:
//   - After a crash the log has every append that succeeded. Any other is there whole or not at all.
//   - Damage to an append that succeeded is a damage.Error, also if it was the last one. It is never taken for
//     a torn write, as long as the disk writes each sector of 512 bytes whole or not at all (file.go).
//   - The file counts only for the generation that the store has recorded. Generation 0 has no file.
//   - Readers never wait for a write.
//
// hashicorp/raft-wal does not keep the second: it drops all entries behind a damaged frame, without an error.
package wal

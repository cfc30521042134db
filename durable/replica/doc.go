// Package replica is a worker's part in keeping segments on several workers. As a primary it
// appends batches of bytes to the segments that its session holds (batch.go, saved.go, inline.go, holds.go) and sends
// them to the secondaries (primary.go). It receives those of other primaries (serve.go), reads
// from the nearest replica (read.go), and copies, checks and compacts for the leader (upkeep.go).
// It turns cold segments into shards and rebuilds those (encode.go), and reads from them (shards.go).
// It reports on its disks (disks.go), whose files package diskset has. The leader and the other
// workers are interfaces, so that a simulation can run whole clusters.
//
// Invariants:
//   - One run of one worker appends to a segment, so each replica is a prefix of the same bytes.
//   - A length is reported for a replica only after its worker has synced that much.
//   - A batch is committed only when a quorum has all bytes of the batch that are not inline. Those in a segment that
//     has lost its quorum are written to another one.
//   - A batch ends with the session in which it began.
//   - A segment stays held while a batch has unsaved bytes in it, and until its final lengths are known.
//   - Every record is verified when it is read, and again when another worker receives it.
//   - New shards are reported only after they were read back and decoded, and a rebuilt one only
//     if it has the checksum of the first.
//   - A replica that may count is deleted only by a tombstone.
//   - Without native under-stores and without segments, it calls nobody.
package replica

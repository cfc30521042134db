// Package native is the leader's service of native under-stores. Package tree has their state and
// its operations; this one checks and completes operations before Raft gets them, and answers
// from the trees: by paths (store.go, edit.go), by inodes for mounts (inodes.go), and about
// segments for workers (segments.go). It keeps the leases of sessions (sessions.go) and serves
// their file locks, also those under write=through (locks.go), and the read leases of mounts (dirleases.go). It frees what was removed
// (purge.go), and connects package upkeep, which keeps the copies (copies.go), and package
// snapshots (volumes.go).
//
// The trees of write-back lie over under-stores. This package shows them to the namespace
// (overlay.go), tells each change what the under-store has at its names (below.go, over*.go), and
// connects package writeback (uploads.go, pending.go, use.go). Only two changes reach the under-store
// first: renamebelow.go and bypass.go.
//
// Invariants:
//   - A call by inode is authorized by the present path of the inode.
//   - Only the leader sets the time and the quota of an operation, and no field that this release
//     does not know reaches the log.
//   - Every operation reaches Raft through propose, which recalls the read leases that it concerns.
//   - A new leader grants every session a whole lease.
//   - What was removed is freed only when each client's session has said since what it has open.
package native

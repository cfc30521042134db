// Package native is a worker's part of native under-stores. It appends what writers send to
// segments and commits it at the leader (drafts.go, draft.go, commit.go), reads versions from the
// segments of any worker (read.go), and holds, seals and deletes its own segments (held.go) within
// its session (service.go). Writers use the same requests as for package writes.
//
// Invariants:
//   - A commit names only bytes that are synced.
//   - A draft is committed at most once. It lives in memory, and so ends with the worker's run.
//   - A segment stays held while a draft has bytes in it.
//   - A segment is deleted only by a tombstone, and none is created after its session has expired.
//   - Without native under-stores and without segments, it calls nobody.
package native

// Package native is a worker's part of trees: native under-stores, and those with write-back. It
// keeps what writers send in drafts and commits them at the leader (drafts.go, draft.go, commit.go),
// reads versions from segments or from the objects that have their bytes (store.go, read.go), and
// copies such objects into segments before they are changed (copyup.go). Writers wait for uploads to
// free space (space.go), and a file that outgrows the disks goes straight to the under-store (staging.go).
//
// Package replica has the segments; this one connects it to the leader, within the
// worker's session (service.go), and to the other workers (peers.go). Writers use the same requests
// as for package writes.
//
// Invariants:
//   - A commit names only bytes that a quorum has synced, or brings them along inline.
//   - A draft is committed at most once. It lives in memory, and so ends with the worker's run or session.
//     Its writer can resume it at any worker (resume.go) from its savepoint (savepoint.go), unless it has outgrown the disks.
//   - Where a draft's batch has a saved span, the savepoint has the draft's bytes.
package native

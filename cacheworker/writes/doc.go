// Package writes handles the files that clients write to a worker: it takes the requests
// of a writer (service.go) into a draft of package durable (draft.go), uploads parts while
// the file is written (parts.go), commits it to the under-store (commit.go, replace.go), tells the
// leader (notifier.go) and has it cached. A small file comes whole with its commit, and
// touches no disk before that, since its writer still has it.
//
// A draft may instead become a part of an S3 client's own multipart upload (clientpart.go).
//
// A draft is committed once. A writer that goes on after fsync begins another draft, whose
// base is the version that it has just made.
//
// Package sender paces and retries the requests (store.go). When space is short, uploaded parts
// are freed (space.go). A draft that is not stored in the end goes to the recovery directory
// if its writer wants that (salvage.go, recovery.go), and is tried again from there (retry.go).
//
// Invariants:
//   - A commit is confirmed when the under-store has the file and the leader knows it.
//   - Every request may be repeated, also after a restart of the worker.
//   - A commit goes on only while its writer waits for it. One that has failed is taken up
//     again only from the recovery directory, and replaces no later version unless a user forces it.
//   - An append is repeated on another version only if no attempt of it may have been made.
//   - A part counts only if none of its bytes was written after it began to be read.
//   - An upload is aborted only after its requests have ended, or have had their time to.
//   - No request waits longer than a moment for space or for a commit: it is answered as
//     pending, and comes again.
//   - Every goroutine is waited for by Run.
package writes

// Package edit owns the changes of names in writable under-stores: remove, rename, mkdir,
// links and attributes, and the reservation of names for exclusive writers. It runs on the
// leader, and knows neither Raft nor gRPC. Workers handle the bytes of files.
//
// A change is planned from a lookup in the under-store (plans.go, rename.go), then announced to
// its caller, and then made, on the condition that what the lookup found still holds. The
// removal or rename of an object may first be planned from cached entries (cached.go). The files
// of a tree that is removed as a whole are removed in batches, without a plan (batch.go).
//
// Requests that S3 clients send through a gateway have no plan either (forward.go). They are sent
// once, and it is for their client to repeat them.
//
// A native under-store, or one with write-back, needs none of this: each change is one operation of Raft (native.go).
//
// Invariants:
//   - Changes of one path are made one after the other, in the order of their arrival. A
//     removal or a rename excludes changes below its paths too (locks.go).
//   - Nothing is changed before the caller knows what was found. A request that comes again
//     is answered from memory, or by comparing the under-store with what was found. It
//     never removes or moves a later version of a file, and is errs.Unknown where it cannot
//     tell whether it was made. A batch is not repeated.
//   - The namespace and the Listener learn of each change before its caller does, also of
//     one that failed and may have been made all the same.
//   - The directories that a change has made or changed are touched before the Listener is
//     told, and it is told of them too. A directory that may have changed counts as changed
//     (dirs.go).
//   - A reserved name counts as taken for all who want a free one. Reservations are lost
//     with the leader, and when their directory is renamed; then
//     the condition of the commit alone decides.
//   - A path at or below which an under-store is bound is neither removed nor renamed.
package edit

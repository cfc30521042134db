// Package writeback is the leader's uploader: it brings the keys of under-stores with write-back to
// the state that their trees have. Package tree has the records of the keys, and decides what an
// outcome means. This package decides when (schedule.go, burst.go) and in which order (order.go)
// attempts are made, has workers make them (attempt.go), and manages the keys that are not pending
// (tidy.go). It also answers flushes (flush.go), and says what is pending (report.go). It knows
// neither Raft nor gRPC.
//
// Invariants:
//   - An attempt is in Raft before it is sent, and a key has one at a time. It is made from the
//     state that its key has after that.
//   - An attempt replaces or removes only the recorded version of its key.
//   - No object is replaced or removed while a file with another name is read from it: that file is
//     uploaded first, or the attempt begins by copying it into segments.
//   - A delete or a marker begins when all uploads that are older have ended, unless it is in the
//     way of one. The old name of a file is deleted after the upload of its new one. A key that was
//     refused holds back only those in its directory and above it, and the markers of uploads that
//     wait for it.
//   - All that waits is in the trees. Memory holds attempts under way, and bounded hints.
package writeback

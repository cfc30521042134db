// Package writeback is the leader's uploader: it brings the keys of under-stores with write-back to
// the state that their trees have. Package tree has the records of the keys and the rounds, and decides
// what an outcome means. This package decides when (schedule.go, phases.go, burst.go) and in which order
// (round.go, order.go, refusals.go) attempts are made, and has workers make them (attempt.go). It manages
// the keys that are not pending (tidy.go), the space that they take (space.go) and the attribute index
// (index.go). It also answers flushes (flush.go, secure.go), and says what is pending (report.go). It
// knows neither Raft nor gRPC.
//
// Invariants:
//   - An attempt is in Raft before it is sent, and a key has one at a time. It is made from the
//     target that its key has after that.
//   - An attempt replaces or removes only the recorded version of its key.
//   - No object is replaced or removed while a file with another name is read from it: that file is
//     uploaded first, or the attempt begins by copying it into segments.
//   - A marker begins when the new keys of its round have arrived, and a replacement when those of its
//     writer have. A delete begins when all files of its round have, unless one waits for it. The old
//     name of a file is deleted after the upload of its new one.
//   - A refusal holds back its writer, and the markers and deletes in and above its directory. It holds
//     back no round.
//   - All that waits is in the trees. Memory holds attempts under way, and bounded hints.
package writeback

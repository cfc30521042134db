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
//
// # Late requests
//
// Requests are conditional on the version that they replace, as far as the server honors that. One whose answer
// was lost may still arrive late. The leader recognizes its object by an ID in the metadata, and corrects it: for
// 15 minutes after an upload, and for a day after a delete. That has limits, which need a lost answer to matter:
//   - Directories and symbolic links have no ID. Somebody else's empty directory of the same name, or link with
//     the same target, may be taken for ours and deleted.
//   - On S3, a late request also applies to a newer object with the same bytes, since that has the same ETag. The
//     workers keep such a file, and it is uploaded again.
//   - A file whose upload had no answer, and that is then renamed to a marker or to a name that a refusal holds
//     back, may lose its old name before it has the new one. It stays pending meanwhile, and the workers keep it.
//   - Somebody else's delete within those 15 minutes is taken for ours, and the file is uploaded again.
//   - On S3, a late directory marker beside a file of its name stays, and so does a late empty object beside a
//     directory. In a local directory, a late change of a directory's mode stays.
package writeback

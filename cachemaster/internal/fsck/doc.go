// Package fsck says how well native files are kept: where the copies of one are (copies.go), and
// what is wrong with many. A check verifies the masters and the tables (run.go), has the workers read the replicas
// (replicas.go), names the files that cannot be read (files.go), looks up the objects that snapshots
// are read from (origins.go), and compares the workers' disks with the tables (unreferenced.go).
// It also has files encoded on request (encode.go).
//
// Invariants:
//   - It reads the trees in short pages, and waits for nobody during one.
//   - What changes meanwhile is no finding: each one was true at some moment of the check.
//   - A worker or under-store that does not answer proves no damage.
//   - It changes only whether replicas count as damaged and, when asked to, tombstones and which
//     segments are to be encoded. A master that it finds damaged is rebuilt.
//   - Its memory grows with the segments and, for a path, the directories and hard links; not with files.
package fsck

// Package jobfiles owns what belongs to load jobs and is too large for the Raft log:
// lists of paths, and the names of what failed. It keeps them as files in a directory
// of each master. It knows neither Raft nor gRPC; the other masters are a Group.
//
// Each file is compressed by gzip, whose checksum finds damage. Its name says what it is:
//
//	list.HASH       a part of a list: paths, each with a zero byte behind it
//	part.JOB.HASH   1,000 failures of a job, as JSON
//	index.JOB.HASH  a Failures, as JSON: the job's parts, and the failures behind them
//
// HASH is of the content, but that of an index is of the job's progress that it goes
// with. So whoever has the committed record of a job finds the failures that its sums
// count.
//
// Invariants:
//   - A file is on the disks of a majority of the masters when Store.Put returns nil,
//     and nothing that is committed refers to it before that was tried.
//   - A file is whole or absent. A damaged one is taken for absent, and fetched.
//   - Files never take the last free space of a disk, which the Raft log needs.
package jobfiles

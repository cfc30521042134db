// Package atomicfile writes local files atomically and durably: a file appears under
// its name only after all of its data is on disk.
//
// The kernel reports a failed write-back only to those who sync. Commits are therefore
// grouped: one syncfs covers all files that were complete when it began, so that many
// small files cost few syncs.
//
// Invariants:
//   - A committed file has all its data on disk, and its modification time was set
//     before it got its name. So a file with the expected size and time is complete.
//   - Where the file system supports O_TMPFILE, a crash leaves nothing behind, except
//     while one file replaces another. Elsewhere it leaves temporary files, which the
//     next Writer removes from the directories that it visits.
//   - A temporary file is locked while it is written, so Writers can share a directory.
package atomicfile

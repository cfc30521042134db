// Package durable owns bytes that exist nowhere else: the drafts of files that are being
// written. It is apart from package tier, which is a cache and may lose anything.
//
// A draft is two files: ID.data, which is sparse and has the written bytes at their
// offsets, and ID.journal, which says which ranges those are (journal.go has its format).
// All other bytes are those of the base version, which the caller reads, or zeros.
//
// Writes are not synced: nobody is promised them before the under-store has them. So a
// draft outlives its process, but not a start of the kernel. One that could not be stored
// is synced and moved to the folder "recovery", where it outlives that too (keep.go).
//
// A range that the under-store has may be freed, so that a file can be larger than the
// capacity (free.go). The journal then has its receipt.
//
// Invariants:
//   - A read yields what was written, or an error. After each one the kernel is asked
//     whether it has failed to write the file, since only then can it lose pages.
//   - Changes are numbered, and applied once and without a gap.
//   - A draft that was made before the host's last start is ErrLost, but keeps its note.
//   - Nothing is removed for want of space: beyond the capacity, writes are refused.
//   - A store whose disk has failed to write takes no new drafts until it is opened again.
package durable

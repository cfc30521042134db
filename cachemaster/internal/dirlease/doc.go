// Package dirlease is the leader's table of read leases on the directories of trees. A lease lets its holder, a
// mount, answer lookups by itself: of the directory, of the names in it, and of its files. Leases are granted with
// answers (table.go), last as long as their holder renews them all together (holders.go), and are recalled before
// a change is proposed (changes.go). So a cached answer is always the one that the leader would give.
//
// The table is in memory alone, and goes by paths in the namespace. Its callers grant leases and begin changes
// within a transaction of the trees, so that nothing is applied between their reading and the table's.
//
// Invariants:
//   - A change is proposed when each lease that it concerns was returned or has expired. Until its outcome is
//     known, none of those is granted.
//   - The holder that makes a change keeps its leases, except below a directory that moves or closes. It has
//     dropped the answers that its change concerns.
//   - A renewal brings all recalls that came before it, and the next renewal confirms them.
//   - A new leader proposes no change until the leases of earlier ones are dropped or have expired (takeover.go).
//   - A change waits with no lock of the table or the trees held, and only for its own directories.
package dirlease

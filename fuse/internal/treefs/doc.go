// Package treefs serves nodes by inode: all of a native under-store, and the files that the tree of
// write-back holds. Each change of a name is one call to the leader (names.go). Each lookup and OPEN gets the leader's present
// answer (open.go), which client.Trees has without a call while it holds a lease. An open node follows its file's versions (versions.go, read.go, refresh.go), and has one draft
// (draft.go), which programs commit (commit.go) or time does (autosave.go).
//
// It knows no path nodes. Package pathfs calls it where a path leads into a tree (bypath.go).
//
// Invariants:
//   - The kernel caches names and attributes for a second or until the next lock is granted
//     (answers.go), and never that a name is missing. A request that finds a cached name outdated
//     answers ESTALE, unseen by the program. A lookup that succeeds leaves that to the next request (moves.go).
//   - A file that changes has one node, which is live: it has one page cache and one size, shows this
//     mount's writes, and moves to each version that it hears of. It commits its own changes for that.
//   - The node of a file that was written once is pinned to a version. An edit, a writer in this mount or a lock
//     makes it live. If another host replaces the file, the node stays pinned, and lookups get another one.
//   - Only a file that no mount edits in place is passed through. Its node never moves: a writer in this
//     mount gets ETXTBSY, and a lock on an outdated version ESTALE.
//   - The kernel's pages are invalidated with no lock held, since that waits for reads.
//   - What is open is held by the client's session, and so outlasts its removal.
//   - Time commits a pending truncation only for a log, or for another writer who waits.
//   - A lack of space loses no write that has succeeded, until the last close or an unlock.
//   - Under write-back, a file that a mount has made or committed by itself counts as open until a close or an fsync
//     commits it, or says that nothing is left to commit.
//   - A program that has lost a lock changes no tree (locks.go).
package treefs

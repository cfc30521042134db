// Package treefs serves nodes by inode: all of a native under-store, and the files that the tree of
// write-back holds. Each change of a name is one call to the leader (names.go), and so is each OPEN
// (open.go). An open node follows its file's versions (versions.go), and has one draft (draft.go, commit.go).
//
// It knows no path nodes. Package pathfs calls it where a path leads into a tree (bypath.go).
//
// Invariants:
//   - The kernel caches names and attributes for a second or until the next lock is granted
//     (answers.go), and never that a name is missing. An OPEN, a GETATTR or a lookup that finds
//     a cached name outdated answers ESTALE, unseen by the program.
//   - All nodes of a file have its inode number. While one is open it is either pinned to a version,
//     or live: it then shows this mount's writes and the appends of others. Only a pinned one is
//     passed through, and only a live one is written.
//   - What is open is held by the client's session, and so outlasts its removal.
//   - Nothing but a close, an fsync or a change of locks commits a change of bytes that were committed.
//   - Under write-back, a file that a mount has made or committed by itself counts as open until a close or an fsync
//     commits it, or says that nothing is left to commit.
//   - A program that has lost a lock changes no tree (locks.go).
package treefs

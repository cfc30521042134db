// Package pathfs serves nodes by path, since a bucket has no inodes. FS reads them, and Through or Back
// changes them.
//
// # Reading
//
// Lookups (lookup.go) and listings (dir.go) are answered from the name cache, and bound to nodes
// (nodes.go). An open binds a node to a version (open.go, openings.go). Invalidations from the masters
// reach the kernel through invalidate.go.
//
// # Write-through
//
// A file that is open for writing has a writing node with a draft (draft.go, writeopen.go), which close
// and fsync commit (commit.go). Requests lock the paths that they use (lockpath.go), nodes follow renames
// (rename.go), and readers continue when their file loses its name (source.go). The mount logs once what
// it cannot do (unsupported.go).
//
// # Write-back
//
// Directories, and the files that only the under-store has, are path nodes, so they cost what they cost
// elsewhere. The other files are nodes of package treefs, which lookups and listings by path find. Back turns
// the changes of path nodes into operations of the tree (back.go, backnames.go), and the nodes follow
// their objects there (backnodes.go).
//
// # Invariants
//
//   - A node ID is bound for life to a kind, and to a path until this mount renames or removes
//     it. Unless it is a writing node, it is bound to one version of the file while anybody has it
//     open; if that version is old, lookups find another node. A node that nobody has open shows
//     the current version, also to holders that have no name for it (an overlay, a bind mount of
//     one file). The kernel drops what it has of a version before the next one is opened.
//   - An inode number belongs to a version, and is the same on every host and in every run: a new
//     version looks like a file that was renamed over the old one. A file that this mount changes
//     keeps its number.
//   - An open file reads one version, or fails with ESTALE, until it takes a lock: then it moves to the newest
//     one, or the lock fails (locks.go). An OPEN answers ESTALE only to make the
//     kernel look the whole path up again, unseen by the program, and not twice to the same thread
//     (beside.go, overlay.go).
//   - The first OPEN of a version checks that its bytes can be read, because the cached
//     version may be gone.
//   - The kernel caches names and attributes no longer than the master's answer is valid. Only
//     the attributes of an open file stay until its last close.
//   - An invalidation ends that time early, also for answers in flight. It is acknowledged to the
//     masters after the kernel has been told; while this mount makes a change, without waiting
//     for the kernel to drop names. No open depends on that (invalidate.go).
//   - The kernel caches no missing names in directories that this mount can change.
//   - In no-open mode (unopened.go) the kernel reports no opens, and a READ finds its file by node
//     in a bounded table. Since nobody knows who has a node open, it keeps the version that was
//     read, and a READ answers ESTALE once the path has another. Only the first READs may find
//     their version gone and move to the next one together.
//   - A directory whose fresh listing is cached is read again without a master; a rewound one is
//     listed anew. A name that a listing lacks counts as missing for a minute.
//   - A path has at most one writing node, which all lookups find until the last writer's RELEASE.
//     If another host commits while it has no changes, the next open has it move on or lose its name
//     (revalidate.go). A node that is being read never becomes one: the writer is sent to a new node,
//     and the reader keeps the old version.
//   - A close by a process that wrote, and an fsync, succeed only if the under-store has the file.
//     A draft that failed, or whose mount ended, is never committed. Once it has failed, so does
//     every close and fsync of its writers' descriptors, in any process.
//   - All nodes that are versions of one file share its locks. They follow renames, and
//     stay with a file that this mount removes or renames another over.
//   - The mount sees its own changes at once, without waiting for their invalidations. That
//     includes the times of the directories that it changes (dirtimes.go).
//   - The holder of a path lock never waits for the kernel's lock of a directory. A change that
//     waits for other mounts holds a path lock, which is how invalidate.go knows of it.
//   - An object enters the tree before it is written, linked, locked or given attributes. Its path node
//     stays for those who hold it, mirrors the tree node for those who read it, and sends opens there.
//   - Of a file in the tree, the name cache knows only that it exists.
package pathfs

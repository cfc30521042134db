// Package fuse is the FUSE mount: it answers the kernel's requests on a directory of this host
// with the files of the cluster's namespace.
//
// It owns the life of the mount point (clearing what a crashed run left behind, mounting,
// serving, unmounting), the node table, the coherence of the kernel's caches, and the translation
// of errors to errno. Names and bytes come through the Client interface. It uses go-fuse's raw
// API, because it must control which version of a file each of the kernel's nodes stands for.
//
// # Names
//
// Lookups (fsys.go) and listings (dir.go) are answered from internal/namecache, and bound to
// nodes (nodes.go). Invalidations from the masters reach the kernel through invalidate.go.
//
// # Reading
//
// A file that is fully cached on this host is handed to the kernel, which then reads it without
// this process (passthrough.go). For other files, the client answers a READ (read.go) with
// bytes, or lends a local file from which they are spliced (reply.go).
//
// With many small files, the work around the bytes dominates. So the goroutines that read the
// device have room to block (readers.go), an OPEN waits briefly for the worker to fetch a small
// file, and the SDK reads ahead along the mount's cached listings (client.Client.ReadAhead).
//
// # Writing
//
// A writable mount has the type writable (writable.go) in front of all that. A file that is open
// for writing has a writing node with a draft (draft.go): one client.Writer for all its
// descriptors (writeopen.go), which close and fsync commit (commit.go, lastclose.go). Requests
// lock the paths that they use (lockpath.go), nodes follow renames (rename.go), and readers go on
// when their file loses its name (source.go). The mount logs once what it cannot do
// (unsupported.go).
//
// # Trees
//
// Native under-stores are served by inodes, not by paths: treeFS (tree*.go) stands in front of all
// the above, and takes the requests for its own nodes. Each change of a name is one call to the
// leader, and so is each OPEN. Of the invariants below, those about nodes, paths and invalidations
// do not apply to it. Instead:
//
//   - The kernel caches names and attributes for a second or until the next lock is granted
//     (treeanswers.go), and never that a name is missing. An OPEN, a GETATTR or a lookup that finds
//     a cached name outdated answers ESTALE, unseen by the program.
//   - All nodes of a file have its inode number. While one is open it is either pinned to a version,
//     or live: it then shows this mount's writes and the appends of others. Only a pinned one is
//     passed through, and only a live one is written.
//   - What is open is held by the client's session, and so outlasts its removal.
//   - Nothing but a close, an fsync or a change of locks commits a change of bytes that were committed.
//
// # Write-back
//
// Under write-back, directories and the files that only the under-store has are nodes by path, so they
// cost what they cost elsewhere. The other files are tree nodes, which lookups and listings by path find
// (backnodes.go). backFS (back.go, backnames.go) turns the changes that come by path nodes into
// operations of the tree.
//
//   - An object enters the tree before it is written, linked, locked or given attributes. Its path node
//     stays for those who hold it, shows the same inode number, and sends opens to the tree node.
//   - Of a file in the tree, the name cache knows only that it exists.
//   - A file that a mount has made or committed by itself counts as open until a close or an fsync
//     commits it, or says that nothing is left to commit (treewrite.go).
//
// # Locks
//
// lockFS (locks.go) stands in front of everything, and answers flock(2) and fcntl(2) from
// internal/locktable. A grant moves its descriptor to the newest version, an unlock commits, and a
// program that has lost a lock changes no tree (lockedfiles.go, treelocks.go).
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
//     keeps its number (numbers.go).
//   - An open file reads one version, or fails with ESTALE. An OPEN answers ESTALE only to make the
//     kernel look the whole path up again, unseen by the program, and not twice to the same thread
//     (beside.go, overlay.go).
//   - The first OPEN of a version checks that its bytes can be read (head.go), because the cached
//     version may be gone.
//   - The kernel caches names and attributes no longer than the master's answer is valid. Only
//     the attributes of an open file stay until its last close.
//   - An invalidation ends that time early, also for answers in flight. It is acknowledged to the
//     masters after the kernel has been told; while this mount makes a change, without waiting
//     for the kernel to drop names. No open depends on that (invalidate.go).
//   - The kernel caches no missing names in directories that this mount can change.
//   - All concurrent opens of a node use one mode, passthrough or copy, and one backing file, as
//     the kernel demands. The first open decides, and the last release ends it.
//   - A local file is used only if it has the right length. One that cannot be read is read
//     through the client instead.
//   - The mount allocates nothing for a READ but its context.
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
//   - In a read-only mount or under-store, every change is EROFS.
//   - Run leaves no dead mount point behind.
package fuse

// Package fuse is the FUSE mount: it answers the kernel's requests on a
// directory of this host with the files of the cluster's namespace.
//
// It owns the mount point's life (clearing what a crashed run left behind,
// mounting, serving, unmounting), the node table, the coherence of the
// kernel's caches, and the translation of errors to errno. Bytes and names
// come through the Client interface; package client stands behind it.
//
// It speaks go-fuse's raw API, request by request, since the table that binds
// the kernel's node IDs to versions of files is the heart of the matter.
//
// A file whose bytes are all in a local file of the cache is handed to the
// kernel, which then reads it without this process (passthrough.go). All others
// take the copy path: the client answers a READ (read.go) with bytes, or lends the
// local file that has them, from which they are spliced (reply.go). That may be a
// file that still fills.
//
// Many small files are bound by what happens around their bytes: the readers
// of the device have room to block (readers.go), an OPEN of one that is not
// cached waits a moment for the worker to fetch it and hand it out, and a
// directory that is opened in order has the local files of what comes next asked
// for ahead, and fetched (openahead.go). Names that are looked up one by one cost a question to a
// master each, so the directory of several such names is listed beside them
// (siblings.go).
//
// A mount that can be written has writable (writable.go) in front of all that. A file
// that is open for writing has a writing node with a draft (draft.go): one client.Writer
// for all its descriptors (writeopen.go), which close and fsync commit (commit.go,
// lastclose.go). Requests lock the paths that they use (lockpath.go), nodes follow renames
// (rename.go), and readers go on when their file loses its name (source.go). It keeps the
// locks of flock(2) itself (flock.go), and logs once what it cannot do (unsupported.go).
//
// Invariants:
//   - A node ID is bound for life to a kind, and to a path until this mount renames or
//     removes it. Unless it is a writing node, it is bound to one version of the file
//     for as long as anybody has it open there. A node that nobody has open shows
//     the version that there is now: who holds it without a name (an overlay, a
//     file that is bind-mounted by itself) sees that, too. While it is open at an
//     old one, lookups find another node. The kernel drops what it has of a version
//     before the next one is opened.
//   - An inode number is that of a version, the same on every host and in every run:
//     a new version is another file to who looks at the name again, as after a rename.
//     What this mount changes itself keeps its number (numbers.go).
//   - An open file is of one version, or ESTALE. An OPEN answers ESTALE only for the
//     kernel to look the whole path up again, unseen by the program, and not twice to
//     the same one (beside.go, overlay.go).
//   - The first OPEN of a version makes sure that its bytes can be had (head.go), for
//     the mount may believe in one that is gone.
//   - Entries live in the kernel's cache as long as the master's answer is
//     valid, no longer. So do attributes, but those of an open file, which the kernel
//     keeps until the last close.
//   - A notice ends that time, also for answers that are under way. It is confirmed to
//     the masters when the kernel has been told (notices.go).
//   - All opens of a node that are there at the same time are in one mode,
//     passthrough or copy, and have one backing file: the kernel refuses
//     others. The first decides, the last release ends it.
//   - A local file is believed only if it is as long as it must be, and one
//     that cannot be read is read through the client instead.
//   - A READ allocates nothing.
//   - In no-open mode (unopened.go) the kernel tells of no opens: a READ finds
//     what an OPEN would have made by its node, among a bounded number of them. Nobody
//     knows who has a node open, so it keeps the version that was read, or is being read,
//     and a READ of it answers ESTALE when its path has another one. Only the first READs
//     may find that their version is gone, and take the next one together.
//   - A directory of which every name is in the entry cache, as the masters
//     listed it and still fresh, is read again without a master; a rewound one
//     is listed anew. What a listing lacks is believed missing for a minute.
//   - A path has at most one writing node, which all lookups find until the last
//     writer's RELEASE. A node whose bytes somebody reads never becomes one: the writer
//     is sent to a new node, and the reader stays with the old version.
//   - A close by a process that wrote, and an fsync, succeed only if the under-store has
//     the file. A draft that failed, or whose mount ended, is never committed. Once it
//     has failed, so does every close and fsync of its writers' descriptors, in any process.
//   - All nodes that are versions of one file have one flock(2) lock. It follows renames,
//     and stays with a file that this mount removes or renames another over.
//   - The mount sees its own changes at once, without waiting for their notices. So do
//     the times of the directories that it changes (dirtimes.go).
//   - The holder of a path lock never waits for the kernel's lock of a directory.
//   - In a read-only mount or under-store, every change is EROFS.
//   - Run leaves no dead mount point behind.
package fuse

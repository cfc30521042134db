// Package tier is the block store of one worker: it keeps pages of files in
// cache directories and gives them back, checked.
//
// It owns the directories' layout and index (FORMAT.md), the ledgers of what
// they take on their file systems, the eviction order, and the checksums of
// pages. It knows nothing of under-stores, networks or other workers. The
// directories of one medium form a tier; Store finds a file's part, type dir
// is all that concerns one directory, and its volume what concerns the file system.
// Package internal/index reads and writes the index.
//
// A file's directory is chosen at its first fill, by the file's length: the fastest tier that
// has free space, or else the slowest tier that can evict enough (place.go). A directory in
// memory takes no file larger than an eighth of it, unless there is only memory. All later
// pages of the file go to the same directory.
//
// A file in a slower tier that is often read from its start is promoted: movers, which Run
// owns, copy it to a faster tier (move.go). They make space by demoting eviction candidates to
// a tier with free space, or by evicting them. Reads and fills never wait for a move. The copy
// is a separate part that is invisible until it is complete. Then it replaces the old part,
// which is dropped; open handles keep reading the old one.
//
// The eviction order is that of paced (policy.go), which allocates nothing per access and
// survives a restart. It keeps what is hit in every epoch of a training run, and evicts it once
// nobody reads it. In memory, ristretto's suggestions can be made to come first (advice.go).
// They are asynchronous and lossy, so nothing waits for them.
//
// Files that another worker owns may be kept as replicas (replica.go), for the programs of this
// host. They have their own eviction order, are evicted before owned files, and take at most a
// share of each directory. Of a large file, single blocks can be replicas (replicablock.go).
//
// An optional replica must earn its place (admission.go). It needs evidence: this host reads the file again
// and again (history.go), or several hosts read it at once. It takes free space, and never evicts owned data. To
// replace other replicas, the span of its last three reads is compared with how long they have been idle (victims.go). In
// three epochs every victim was read too, so nothing is replaced, however long an epoch takes. A frequency
// sketch would need its aging tuned to that length, and would take chance for popularity where each host
// reads a random part of the data.
//
// The files of an under-store mount that was removed can be marked to be evicted first
// (yield.go), like older versions of files.
//
// A load job claims what it loads or finds (claim.go). What is filled for load
// jobs evicts nothing that is claimed; reads do, and the claim tells what it lost.
//
// Rules say by path what stays (rulebook.go). Pinned files leave the eviction order (kept.go),
// files under a quota evict each other (quota.go), and expired files are reported to the worker
// (expiry.go). Rules are not in the index on disk: they are applied to the paths at each start
// and change. Only fills consult them, never hits. A version that the leader has found removed
// or replaced is outdated (outdated.go): it is evicted first, and no rule pins or counts it.
//
// The life of a page: a Handle pins the range that somebody reads, so that nothing of it is
// evicted; Reserve charges the ledger for what is absent, evicting others if it must; Fill
// writes the page, then its index record, and then shows it to everybody; ReadAt and Section
// serve it, after its checksum was compared once in a run of the store; a handle that asks for
// it has it compared at every read. A caller that keeps bytes of a page elsewhere asks Vouch
// whether it is still there. The scrubber (scrub.go) cycles over all pages, and rewrites
// damaged ones in place.
//
// The metadata of an object is kept with its part, in memory and in the index (metadata.go).
//
// A finished local file that lies in a cache directory is cached by a rename instead
// of a copy (adopt.go). Whoever writes such files sets space aside for them (aside.go).
//
// A completely cached file can be handed out (HandOut): another process reads it through its
// own descriptor. The store need not track these descriptors, since it asks the kernel for a
// lease before it evicts anything. It recalls descriptors that block an eviction or should no
// longer be used (recall.go); clients that keep idle descriptors poll that list. A file that is
// still being filled can be handed out too (inplace.go): a mark identifies the backing file,
// and the holder uses it to ask which bytes are present. These stay valid: a present page is
// rewritten only by a repair, and punched only under the lease.
//
// Invariants:
//   - What is not in the ledger is not on the disk: bytes rounded to the file
//     system's block, extents, directories and the index are charged before
//     they are written, and never exceed the capacity or the file system's free
//     share.
//   - The files of which a directory keeps a replica are not longer, all
//     together, than its replica_share. A part is a replica or is not for all
//     its life; replicas are evicted as a whole and not moved to other tiers. A block that
//     is a replica of its own counts and is evicted by itself, until a load makes it owned.
//   - What a rule pins is not evicted, and takes no more of a directory than its
//     pin_share. Older versions and replicas are not pinned.
//   - Each part of the path index is in the accounts of exactly one rulebook,
//     unless it is a replica or outdated. What is cached and reserved under a quota
//     does not grow past it; what an outdated version adds by becoming current again
//     is evicted by the next review.
//   - A page is in the index only after its bytes are in the kernel, and is
//     shown only after its record is. kill -9 loses nothing that was shown.
//     After a boot, pages recorded behind the last checkpoint are compared
//     with their checksums before they are served; without a boot, they are suspect.
//   - A backing file has one open file description in this process. A file that the kernel
//     cannot prove to be ours alone (F_SETLEASE) is never evicted, truncated, punched or
//     overwritten with other bytes; files that are dropped go to held/ and stay charged until
//     the proof. The scrubber writes into files that others have open, but nothing other than
//     the bytes that the index has the checksum of.
//   - A page that the scrubber found damaged is checked at each read until it
//     is repaired or dropped. It is dropped when its source has changed or
//     gone, has other bytes under the same tag, or the disk does not take
//     them; while its source does not answer it stays and is tried again.
//   - A page that failed its checksum is spoiled: absent, and its space stays
//     taken and charged until the page is filled again or its unit goes.
//   - Parts are sent from their files, and what waits in a socket's queue must
//     not become zeros: a part that is evicted as a whole is never punched,
//     and a block of a large one only as a whole, of whole folios of the
//     kernel's cache. Where blocks are not that, their part is not sent from
//     its file.
//   - A part is in no directory until its first fill, and in the same one ever
//     after; a move makes another part. A file that is found in two directories
//     at the start keeps the copy with more pages, in the faster one if they
//     are equal.
//   - A directory whose disk fails (health.go) is forgotten at once: its parts
//     leave the store and their handles find all pages absent, and none of its
//     names is used any more; nothing is made in its place. What comes back
//     (dirrecovery.go) is another dir with a number of its own, so that whoever
//     still has a part of the old one never meets the new one's ledger or
//     index; each of its pages is compared before it is served. A part that
//     was kept elsewhere meanwhile stays, and the one that comes back goes.
//   - A name in data/ is taken away before its part leaves the maps, so that
//     no new part of the same file can meet the old file.
//   - A page is compared with its checksum when a mover copies it, and one
//     that differs is not copied.
//   - A page counts as checked only if it is on the disk, or may still get there: what the
//     kernel fails to write it keeps in memory as if it were written, and reads zeros when it
//     has dropped it (unproven.go). After a sync that failed, all that was written since the
//     last successful one is suspect: each read verifies it, its file is recalled and not
//     handed out, and no checkpoint and no snapshot says that it is on the disk, until the
//     scrubber has read it from there or written it again (resolve.go). Until a sync has told,
//     each file is asked.
//   - A copy is found by its directory until it is found by all: whoever wants
//     every part of a directory looks at the copies first.
//   - Locks are taken in this order: upkeepMu, quota.handMu, evictMu, dir.gate,
//     part.mu, quota.mu, kept.mu, then at most one leaf lock.
//     A mover takes the locks of two parts, the
//     old one's before the copy's. The hit path takes a shard of the map for
//     reading and the part's lock.
//
// A cached file of one page costs about 235 bytes of memory, and its path, tag and
// metadata (BenchmarkMemoryPerFile); a page of a larger one, 4.25 bytes.
package tier

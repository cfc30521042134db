// Package tree owns the replicated state of native under-stores: inodes and their names, the
// contents of files as extents in segments, and the sessions of those who use them, with their
// file locks. It is a set of tables in one bbolt bucket (FORMAT.md) and the operations on them, and
// knows neither Raft nor a clock nor the network. A volume is the tree of one native under-store.
// Snapshots and clones are directories in it (snapshots.go), whose files share contents (sharing.go)
// or parts of them (families.go).
//
// Changes collect in an Overlay in memory, whose owner writes it to the file now and then.
//
// Invariants:
//   - The state depends on the sequence of operations alone. One that fails changes nothing but
//     the record of its outcome.
//   - One counter gives out the numbers of inodes, contents, versions, segments, replicas,
//     sessions and removals, so none is used twice.
//   - An operation with a stamp is applied at most once, and only while its session lasts. One
//     with a fence is applied only while that session lasts, too.
//   - No lock gains a range that conflicts with a lock of another group on its file.
//   - Every directory but a root has exactly one name, and following names upward ends at a root.
//   - A content and a version name the same bytes for ever. A version stays readable while only
//     appends follow it.
//   - Extents enter a segment only while its primary's session holds it, and only where a quorum
//     of its replicas has synced them. A commit may take those of its savepoint later. Moving them
//     changes no byte and no version. The exception is an inline segment, whose bytes are in the tables (inline.go).
//   - The replicas of a segment that is not held and has no extents get tombstones, which last until
//     their workers confirm them. Those that a backup names are retained first.
//   - No operation takes the last good replica from a segment that has extents, nor the last
//     good shard of a number. One operation replaces all replicas by the six shards of one attempt.
//   - A removed inode or a replaced content stops counting towards the quota at once, and is
//     freed by a later purge. Shared bytes count once, until their last user is purged.
//   - A content that is shared, or that a job has frozen, is copied before its bytes change. So is one
//     that a round of write-back has pinned, except for appends.
//   - A pending truncation takes effect at most once, and before any commit that is merged into the file.
//   - A draft with a reference is committed at most once, and only by its last attempt.
//   - Only its job changes a hidden tree, and nothing changes a snapshot.
package tree

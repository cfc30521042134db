// Package cachemaster owns what the masters decide: the Raft group and its
// state machine (fsm), the under-store mount table, the names below it with the
// cache of under-store metadata (namespace), the changes of names (edit),
// the map of cached blocks (blockmap), the
// membership of workers and their placement, the scheduler of load jobs, and
// the gRPC services that offer all this.
//
// A Master is one process of the group. Every master keeps membership and
// block map, from what workers tell each of them; only the leader answers for
// the namespace, the mount table and the jobs, and only after it made sure
// that it still leads (see raftNode.verify). Every master tells who follows the
// membership which blocks are hot (hot.go), by what workers tell it.
//
// Invariants:
//   - A disk that is empty takes part in the group in two cases only: it is
//     one of those that the group is founded with, or the group does not count
//     on it (see founding.go). No vote is given twice, and nothing that was
//     acknowledged is lost with a disk.
//   - A master whose disk lost a write writes nothing more, and ends; the next start
//     reads what is on the disk (raftlog.go). One whose disk is full goes on.
//   - The Raft log and its snapshots are bounded by raft_snapshot_entries,
//     raft_trailing_entries and two snapshots.
//   - A command or a field that an older build does not know is proposed only after
//     its feature was used, which every master must have announced (features.go). Of
//     one that is away, the last announcement counts (lastbuilds.go).
//   - What is replicated changes through a committed command alone; the
//     membership's liveness, the block map, which blocks are hot and the metadata
//     cache are soft and may be lost at any time. The lists and failures of load
//     jobs are files that the masters copy to each other (jobfiles).
//   - A mount ID, from which the names of cached pages are made, is that of one
//     under-store for ever: bound again, it may get the ID back (rebind.go).
//   - Placement follows the registry, not liveness: a worker that is away
//     keeps what it owns until an operator drains or forgets it.
//   - A job's committed sums count exactly the files up to its committed
//     cursor, so that a new leader goes on without counting any twice.
//   - A job succeeds only after every worker that may have files of it has said
//     that all of them stayed, or does not know the question.
package cachemaster

// Package consensus runs one Raft node for any raft.FSM. It owns the log, the snapshots, the
// transport and the record of the group's origin, all in one data directory. It knows neither
// the commands nor gRPC.
//
// Invariants:
//   - After a write to the log was lost, nothing more is written and Node.Failed is closed.
//     The next start reads what is on the disk. A full disk is not such a failure.
//   - While its disk hangs or fails, a node commits nothing. Unless it is the only voter, it knows no
//     leader and has no connection to the others (disk.go).
//   - The log is bounded by SnapshotEntries, TrailingEntries and two snapshots. Both
//     numbers grow with a large state, but not beyond its size in bytes (snapshots.go).
//   - Entries, term, vote, snapshots and the origin have checksums, which earlier releases ignore.
//     What does not match is never returned, applied or sent; the error is a damage.Error.
//   - Once Deps.WALAllowed has said so and the disk has room, the newest entries are in the write-ahead log alone.
//     No node starts without it then.
//   - Only nodes of one protocol number and one generation connect to each other (see Origin).
//   - A vote or an acknowledgement counts only for the node that gave it, whatever its address (transport.go).
//   - Only the library's main loop changes the term and the role (inbox.go).
//   - The entries that a log has up to its snapshot are committed ones (inbox.go).
//   - A leader is verified by a majority of the voters, with requests that were sent after the call (leadership.go).
//   - Neither a failed transfer of the leadership nor a stalled snapshot holds up writes or elections beyond a timeout.
//   - A "not leader" error is returned only for a change that will never be committed.
package consensus

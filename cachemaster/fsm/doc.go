// Package fsm owns the masters' replicated state machine: the commands that
// cross the Raft log, the state that they build, and the bbolt file that keeps
// it. It knows Raft's interfaces and nothing else of the cluster: no network,
// no clock, no under-store.
//
// A command is a JSON envelope with a version (see Command); what stands in
// testdata/commands.json is read by every release. JSON and not protobuf,
// because commands are few, small (at most MaxCommandSize) and worth reading
// in a dump of a log; paths, which may hold any byte, are escaped as in URLs.
//
// The state is divided into tables, which apply their own commands (apply.go).
// The trees of native under-stores have binary entries of their own (trees.go).
//
// Invariants:
//   - The state depends on the sequence of applied commands alone: applying
//     reads no clock and no randomness; both come in the command.
//   - A batch's changes, the answers to its idempotency keys and its applied
//     index are one bbolt transaction. What is not newer than the applied
//     index is skipped, since the log is replayed after a crash. Batches
//     that change only the trees or post invalidations share a later transaction,
//     which comes before any snapshot, so that the log always covers what the file lacks.
//   - A command that this release cannot read, or a failed write, stops the
//     machine (see Store.Failed) instead of skipping an entry: a machine that
//     went on would differ from its peers.
//   - The file is opened as it is on the disk, without what the kernel may have in
//     its memory alone.
//   - State values are immutable: a batch makes a new one. The times of
//     directories and the trees are not part of them, and are read from the file.
//   - All records go through package records. Damage stops the machine, and is never
//     copied into a snapshot or a backup (verify.go).
//   - An entry is applied as the release that wrote it has applied it (features.go).
package fsm

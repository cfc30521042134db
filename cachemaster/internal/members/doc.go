// Package members keeps what this master hears of the others: the heartbeats of workers, the
// reports of clients and the announcements of masters. From them it derives which workers are
// live, which blocks are hot, and the traffic of the last day. Pool calls workers.
//
// Invariants:
//   - All of it is in memory and may be lost at any time. Every master keeps its own.
//   - Placement follows the replicated registry, not liveness: a worker that is away keeps
//     what it owns until an operator drains or forgets it.
//   - One process at a time counts for a worker ID.
//   - What a member reports is bounded before it is kept.
package members

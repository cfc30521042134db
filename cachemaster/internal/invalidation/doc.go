// Package invalidation tells mounts and gateways which of their cached metadata is outdated.
// The leader posts invalidations ("notices" in the API and the state machine) to a replicated
// log, after writes, syncs, S3 events, and listings that contradict its cache. Every master
// streams that log to its subscribers.
//
// A change through the cluster also waits for those who may have cached its name (holders.go).
// The leader sends them a direct invalidation, which is in no log, and they confirm it (direct.go,
// closetoopen.go). Mounts and gateways subscribe at the leader for that.
//
// Invariants:
//   - Invalidations only expire cached metadata early. A client that misses them falls back
//     on the ttl.
//   - An invalidation that does not fit into one command is widened to a tree, never cut.
//   - Nothing is queued for a slow subscriber but one direct invalidation.
//   - A subscriber is recorded as a holder before its answer is looked up, and a change looks
//     for holders after the leader's cache knows of it. So an outdated answer is always found.
//   - A subscriber holds every name until it has confirmed this leader's first invalidation.
//   - A writer waits with no lock held, and never for itself or for an overdue subscriber.
package invalidation

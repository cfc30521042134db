// Package invalidation tells mounts and gateways which of their cached metadata is outdated.
// The leader posts invalidations ("notices" in the API and the state machine) to a replicated
// log, after writes, syncs, S3 events, and listings that contradict its cache. Every master
// streams that log to its subscribers.
//
// Invariants:
//   - Invalidations only expire cached metadata early. A client that misses them falls back
//     on the ttl.
//   - An invalidation that does not fit into one command is widened to a tree, never cut.
//   - Nothing is queued for a slow subscriber.
package invalidation

// Package upkeep is the leader's care for the copies of segments. It places new segments
// (place.go), surveys all of them (survey.go, audit.go), decides what each needs (assess.go), and has the
// workers repair, drain, scrub and compact (work.go), within limits (load.go). It moves replicas
// from fuller workers to emptier ones (balance.go). Cold segments become shards (encode.go),
// which are kept likewise (shards.go). Inline bytes become segments (inline.go). Package tree has the segments, and package
// replica is the workers' side. Raft and the workers are passed in, so that a simulation can run
// whole clusters.
//
// Invariants:
//   - All that it keeps is in memory. A new leader begins with a survey and loses nothing.
//   - A replica is recorded before it is written, and counts only after its worker has synced it.
//   - A replica is dropped only when good ones have replaced it, and the tree checks that again.
//     The last ones stay, also when they are damaged.
//   - Copies in one failure domain count as one.
//   - No segment is allocated with less than its quorum.
//   - Surveys take a bounded share of one processor, unless a worker has come or gone.
package upkeep

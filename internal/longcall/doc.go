// Package longcall is for gRPC calls whose work grows with the data, so that no fixed deadline suits
// them. The caller names such a call with a random ID, and polls api.ProgressService while it runs.
// What the handler reports to its context (package progress) thus reaches the reporter of the
// caller's context, also through several servers: from a worker to the leader, and on to a command.
//
// Invariants:
//   - Only work counts as progress. A server that answers polls while its disk hangs times out.
//   - A call that ends before the first poll costs no further request.
//   - A server keeps a call's progress only while the call runs.
package longcall

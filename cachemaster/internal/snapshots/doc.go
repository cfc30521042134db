// Package snapshots is the leader's part of snapshots and clones. Package tree has their state and
// its steps. This one checks requests (submit.go) and answers them (service.go), runs the jobs
// (runner.go, attempt.go) and the schedules (schedules.go), and shows both among the other jobs (jobs.go).
//
// An attempt writes the names of its source into a spool file (spool.go): those of a native tree at
// one instant (fromtree.go), or those of a listing (fromobjects.go). It adds them to a hidden tree in
// batches, has workers copy the bytes of objects if it must (copy.go), and publishes the tree.
//
// Invariants:
//   - A tree is published whole or not at all. A new leader wipes it, and begins again.
//   - No transaction of the state file waits for Raft, a worker or an under-store.
//   - The memory of a job grows with the depth and the hard links of its source, not with its files.
//   - A name of the source is in the tree, or fails the job. Only snapshots are left out.
package snapshots

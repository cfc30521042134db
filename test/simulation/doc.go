// Package simulation tests the replication, sealing, repair and encoding of segments in whole clusters, on
// the virtual clock of testing/synctest.
//
// The trees, the upkeep.Keeper, the replica.Nodes, their segment stores and their session keepers
// are the real ones. The disks are vfs.MemFS. The network, Raft (a lock and a delay), the leases,
// purging, the jobs of snapshots and the users are small stand-ins, which follow cachemaster/internal/native and
// cacheworker/internal/native.
//
// A seed draws one history: a cluster, a workload, and a storm of faults or the death of one worker.
// After that the cluster must become quiet and whole, every file is read, and all are removed.
// checks_test.go has what must hold.
//
// A failure prints its seed and its history. A seed fixes the cluster and the draws of faults and
// of work, but not the run: placement uses math/rand, the core iterates over maps, and Go orders the
// goroutines that wake together. So repeat a seed until it fails again:
//
//	go test ./test/simulation -run TestHistories -seed 1000042 -histories 500
package simulation

// Package cachemaster runs a master: one process of the Raft group that keeps the cluster's
// metadata. This package holds the configuration, the wiring (wiring.go), the order of start
// and stop (instance.go), the repair of damaged files (repair.go), and the commands for a master that does not run (Offline).
//
// The parts, from the bottom up. Each package comment has its invariants.
//
//	internal/damage        what damage is; the check of bbolt's pages
//	internal/records       tables with digests and checksums
//	fsm                    the replicated state machine and its file
//	tree                   the tables and operations of native under-stores, within it
//	upkeep                 the copies of their segments: placement, repair, scrubbing, compaction
//	internal/wal           a write-ahead log in front of Raft's log store
//	internal/consensus     a Raft node for any state machine
//	internal/replica       both joined; whether this master leads
//	internal/members       what is heard of workers, clients and masters
//	blockmap               where blocks are cached
//	internal/history       whether the masters have started from an old image
//	internal/group         bootstrapping, adding and removing masters
//	internal/integrity     scrubbing, and comparing the masters' states
//	namespace, edit        reading and changing names, with the metadata cache
//	internal/dirtimes      times of directories in object stores
//	internal/mounts        the under-store mount table
//	internal/rules         pins, quotas and other cache rules
//	internal/invalidation  telling clients what changed; syncs and S3 events
//	internal/scheduler     load jobs and schedules, with their files in jobfiles
//	internal/copyjob       what a copy job does beside that: listings, links, removals, manifests
//	internal/authz         who may call what
//	internal/native        native under-stores by paths and by inodes; sessions
//	internal/snapshots     the jobs and schedules of snapshots and clones
//	internal/rpc           the gRPC server
//
// What is replicated changes only through a committed command. Liveness, the block map, hot
// blocks and the metadata cache are in memory and may be lost at any time. Every master keeps
// membership and block map; only the leader answers for the namespace, the mount table and
// the jobs.
package cachemaster

package cachemaster

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"time"

	"millrace/block"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/bounds"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/loadjob"
)

// Config is the [master] part of the configuration.
type Config struct {
	// ID is this master's name in the group. Empty: the master draws one at
	// its first start and keeps it in the data directory.
	ID string `toml:"id"`
	// Voters lists the masters that bootstrap the group. The group begins when all of them are up
	// for the first time. A master that is not in the list waits to be added. Empty: this master
	// alone.
	Voters []Voter `toml:"voter"`
	// Join makes a master with an empty data directory wait to be added, whatever the voters are.
	Join bool `toml:"join"`
	// AuthorityDir holds the certificate authority by which this master admits hosts, as
	// `millrace init` and `join --master` write it. Empty: hosts cannot join.
	AuthorityDir string `toml:"authority_dir"`
	// AdvertiseRaft is the address at which the other masters reach this one's
	// raft_listen. Empty: that of raft_listen.
	AdvertiseRaft string `toml:"advertise_raft"`
	// AdvertiseGRPC is the address at which clients and workers reach this
	// master. Empty: that of its listener.
	AdvertiseGRPC string `toml:"advertise_grpc"`

	// RaftHeartbeatTimeout is how long a follower waits for a sign of the
	// leader before it stands for election. Each further master waits a tenth
	// longer.
	RaftHeartbeatTimeout size.Duration `toml:"raft_heartbeat_timeout"`
	// RaftElectionTimeout is how long an election may take before the next one
	// begins.
	RaftElectionTimeout size.Duration `toml:"raft_election_timeout"`
	// RaftLeaderLeaseTimeout is how long a leader keeps leading without
	// hearing from a majority.
	RaftLeaderLeaseTimeout size.Duration `toml:"raft_leader_lease_timeout"`
	// RaftCommitTimeout is how long a leader without new entries waits before
	// it tells the followers how far the log is committed.
	RaftCommitTimeout size.Duration `toml:"raft_commit_timeout"`
	// RaftSnapshotEntries is the number of log entries after which a master
	// takes a snapshot. With large native under-stores it waits for more.
	RaftSnapshotEntries uint64 `toml:"raft_snapshot_entries"`
	// RaftSnapshotInterval is how often a master checks whether a snapshot is
	// due. Each pause is drawn at random between this time and its double. It
	// bounds the log during a burst of changes.
	RaftSnapshotInterval size.Duration `toml:"raft_snapshot_interval"`
	// RaftTrailingEntries is how many log entries a master keeps behind a
	// snapshot. Another one that was away for a while catches up from them,
	// and needs no snapshot. With large native under-stores it keeps more.
	RaftTrailingEntries uint64 `toml:"raft_trailing_entries"`
	// ApplyTimeout is how long a change may take to be committed.
	ApplyTimeout size.Duration `toml:"apply_timeout"`
	// BackupKeep is for how long after a backup of the masters, or a restore, the
	// workers keep the bytes of the native files that it names, also if these are
	// removed or overwritten. 0 frees them at once.
	BackupKeep size.Duration `toml:"backup_keep"`
	// RepairBandwidth is how many bytes per second one worker may send and receive,
	// on average, for repairs, drains and rebalancing of native and write-back
	// files. 0: no limit. The default is a fifth of a network of 10 Gb/s.
	RepairBandwidth size.Bytes `toml:"repair_bandwidth"`

	// SuspectAfter is how long a worker may be silent. A worker that has been
	// silent for longer is a last resort.
	SuspectAfter size.Duration `toml:"suspect_after"`
	// LostAfter is how long a worker may be silent before its blocks count as
	// gone.
	LostAfter size.Duration `toml:"lost_after"`
	// WholeFileLimit is the length up to which one worker owns a whole file.
	// Longer files are spread over the workers, block by block. 0: an eighth
	// of the smallest cache directory of all workers. Give all masters the
	// same value. A new one takes effect with the next heartbeat, and moves
	// files to other owners.
	WholeFileLimit size.Bytes `toml:"whole_file_limit"`

	// HotRate is how many bytes per second other hosts may read of one block,
	// or of a file that one worker owns, before a further worker serves it,
	// too. A read of less than 64 KiB counts as 64 KiB, because it costs a
	// worker as much. The default is a fifth of a network of 10 Gb/s. 0:
	// never.
	HotRate size.Bytes `toml:"hot_rate"`
	// HotReplicas is how many workers may serve such a block beside its owner:
	// 1 to 100.
	HotReplicas int `toml:"hot_replicas"`
	// HotHold is how long readers must want less than half of the rate that
	// brought a further worker before that worker stops serving the block.
	HotHold size.Duration `toml:"hot_hold"`

	// BlockSize is the block size of under-stores that are bound without one:
	// a multiple of 256 KiB, up to 1 GiB.
	BlockSize size.Bytes `toml:"block_size"`
	// The namespace's keys.
	namespace.Config

	// ProbeTimeout is how long the test of an under-store may take before it
	// is bound.
	ProbeTimeout size.Duration `toml:"probe_timeout"`
	// SyncPatience is how long a sync waits for mounts and gateways to confirm it,
	// before it names those that have not. Give all masters the same value.
	SyncPatience size.Duration `toml:"sync_patience"`

	// Jobs is how many load jobs run at a time. Others wait, but each user
	// may run one job, and one beside throttled ones, up to four times as many in all.
	Jobs int `toml:"jobs"`
	// TasksPerWorker is how many load tasks of one job a worker has at a time.
	// With two, one is under way while the next one is sent.
	TasksPerWorker int `toml:"tasks_per_worker"`
	// TaskItems is how many items one load task has at most.
	TaskItems int `toml:"task_items"`
	// TaskBytes is the size at which a load task takes no further item.
	TaskBytes size.Bytes `toml:"task_bytes"`
	// ItemAttempts is how often an item of a load job is tried if its worker
	// breaks off or the under-store is unavailable. The pauses double from
	// half a second to ten seconds, so the default of 8 outlasts the restart
	// of a worker.
	ItemAttempts int `toml:"item_attempts"`
	// JobCommitInterval is how often the progress of a running job is saved.
	JobCommitInterval size.Duration `toml:"job_commit_interval"`
	// Job bounds a job's bookkeeping.
	Job loadjob.Config `toml:"job"`

	// WorkerTimeout is how long a worker may leave a request unanswered without making progress on it.
	WorkerTimeout size.Duration `toml:"worker_timeout"`
	// MaxClients is the number of mounts and programs with the SDK whose
	// counters are kept, including those that are gone.
	MaxClients int `toml:"max_clients"`
	// ClientTTL is how long the counters of a client that went away stay in
	// the cluster's sums.
	ClientTTL size.Duration `toml:"client_ttl"`
	// StopTimeout is how long a master that stops waits for calls under way.
	StopTimeout size.Duration `toml:"stop_timeout"`
}

// Voter is one master of the group.
type Voter struct {
	// ID is its name.
	ID string `toml:"id"`
	// Raft is the address of its Raft listener.
	Raft string `toml:"raft"`
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{
		RaftHeartbeatTimeout:   size.Duration(time.Second),
		RaftElectionTimeout:    size.Duration(time.Second),
		RaftLeaderLeaseTimeout: size.Duration(500 * time.Millisecond),
		RaftCommitTimeout:      size.Duration(50 * time.Millisecond),
		RaftSnapshotEntries:    8192,
		RaftSnapshotInterval:   size.Duration(10 * time.Second),
		RaftTrailingEntries:    8192,
		ApplyTimeout:           size.Duration(10 * time.Second),
		RepairBandwidth:        256 * size.MiB,
		BackupKeep:             size.Duration(24 * time.Hour),
		SuspectAfter:           size.Duration(3 * time.Second),
		LostAfter:              size.Duration(30 * time.Second),
		HotRate:                256 * size.MiB,
		HotReplicas:            4,
		HotHold:                size.Duration(30 * time.Second),
		BlockSize:              size.Bytes(block.DefaultBlockSize),
		Config:                 namespace.DefaultConfig(),
		ProbeTimeout:           size.Duration(10 * time.Second),
		SyncPatience:           size.Duration(5 * time.Second),
		Jobs:                   4,
		TasksPerWorker:         2,
		TaskItems:              256,
		TaskBytes:              size.GiB,
		ItemAttempts:           8,
		JobCommitInterval:      size.Duration(time.Second),
		Job:                    loadjob.DefaultConfig(),
		WorkerTimeout:          size.Duration(10 * time.Second),
		MaxClients:             1000,
		ClientTTL:              size.Duration(time.Hour),
		StopTimeout:            size.Duration(5 * time.Second),
	}
}

// Validate reports every value that is out of its range.
func (c Config) Validate() error {
	const ms = size.Duration(time.Millisecond)
	found := []error{
		bounds.AtLeast("raft_heartbeat_timeout", c.RaftHeartbeatTimeout, ms),
		bounds.AtLeast("raft_election_timeout", c.RaftElectionTimeout, ms),
		bounds.AtLeast("raft_leader_lease_timeout", c.RaftLeaderLeaseTimeout, ms),
		bounds.AtLeast("raft_commit_timeout", c.RaftCommitTimeout, ms),
		bounds.AtLeast("raft_snapshot_interval", c.RaftSnapshotInterval, ms),
		bounds.AtLeast("apply_timeout", c.ApplyTimeout, ms),
		bounds.Between("backup_keep", c.BackupKeep, 0, size.Duration(365*24*time.Hour)),
		bounds.Between("repair_bandwidth", cmp.Or(c.RepairBandwidth, size.MiB), size.MiB, 1024*size.GiB),
		bounds.AtLeast("suspect_after", c.SuspectAfter, ms),
		bounds.AtLeast("hot_hold", c.HotHold, ms),
		bounds.AtLeast("probe_timeout", c.ProbeTimeout, ms),
		bounds.AtLeast("sync_patience", c.SyncPatience, ms),
		bounds.AtLeast("job_commit_interval", c.JobCommitInterval, ms),
		bounds.AtLeast("worker_timeout", c.WorkerTimeout, ms),
		bounds.AtLeast("client_ttl", c.ClientTTL, ms),
		bounds.AtLeast("stop_timeout", c.StopTimeout, ms),
		bounds.AtLeast("raft_snapshot_entries", c.RaftSnapshotEntries, 1),
		bounds.AtLeast("raft_trailing_entries", c.RaftTrailingEntries, 1),
		bounds.AtLeast("jobs", c.Jobs, 1),
		bounds.AtLeast("tasks_per_worker", c.TasksPerWorker, 1),
		bounds.AtLeast("task_items", c.TaskItems, 1),
		bounds.AtLeast("task_bytes", c.TaskBytes, 1),
		bounds.AtLeast("item_attempts", c.ItemAttempts, 1),
		bounds.AtLeast("max_clients", c.MaxClients, 1),
		bounds.Between("hot_replicas", c.HotReplicas, 1, members.MaxHotReplicas),
		bounds.AtLeast("hot_rate", c.HotRate, 0),
		bounds.AtLeast("whole_file_limit", c.WholeFileLimit, 0),
		c.Config.Validate(),
	}
	bad := func(key, format string, args ...any) {
		found = append(found, errs.E(errs.Invalid, "", key, fmt.Errorf(format, args...)))
	}
	if c.RaftElectionTimeout < c.RaftHeartbeatTimeout {
		bad("raft_election_timeout", "must not be below raft_heartbeat_timeout, %s", c.RaftHeartbeatTimeout)
	}
	if c.RaftLeaderLeaseTimeout > c.RaftHeartbeatTimeout {
		bad("raft_leader_lease_timeout", "must not be above raft_heartbeat_timeout, %s", c.RaftHeartbeatTimeout)
	}
	if c.LostAfter <= c.SuspectAfter {
		bad("lost_after", "must be above suspect_after, %s, is %s", c.SuspectAfter, c.LostAfter)
	}
	if err := (block.Geometry{BlockSize: int64(c.BlockSize)}).Validate(); err != nil {
		bad("block_size", "%w", err)
	}
	if err := c.Job.Validate(); err != nil {
		bad("job", "%w", err)
	}
	ids := make(map[string]bool)
	for i, v := range c.Voters {
		key := fmt.Sprintf("voter[%d]", i)
		if v.ID == "" || ids[v.ID] {
			bad(key+".id", "must be there and differ from the others', is %q", v.ID)
		}
		ids[v.ID] = true
		if _, _, err := net.SplitHostPort(v.Raft); err != nil {
			bad(key+".raft", "%w", err)
		}
	}
	if len(c.Voters) > 0 && c.ID == "" {
		bad("id", "must be given where voters are")
	}
	return errors.Join(found...)
}

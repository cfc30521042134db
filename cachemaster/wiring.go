package cachemaster

import (
	"context"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/copyjob"
	"millrace/cachemaster/internal/dirlease"
	"millrace/cachemaster/internal/dirtimes"
	"millrace/cachemaster/internal/group"
	"millrace/cachemaster/internal/history"
	"millrace/cachemaster/internal/hosts"
	"millrace/cachemaster/internal/integrity"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/metrics"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/internal/mounts"
	"millrace/cachemaster/internal/native"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/internal/rpc"
	"millrace/cachemaster/internal/rules"
	"millrace/cachemaster/internal/scheduler"
	"millrace/cachemaster/internal/snapshots"
	"millrace/cachemaster/jobfiles"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/security"
	"millrace/ufs"
)

// watchJobInterval is the time between two messages of WatchJob.
const watchJobInterval = 500 * time.Millisecond

// parts are what a master is made of, each after those that it uses.
type parts struct {
	clock                 await.Clock
	posted, mountsChanged *await.Broadcast

	store         *fsm.Store
	node          *consensus.Node
	raft          *replica.Replica
	blocks        *blockmap.Map
	members       *members.Table
	workers       *members.Pool
	announcements *members.Announcements
	history       *history.Guard
	peers         *group.Peers
	group         *group.Service
	integrity     *integrity.Service

	counters      *metrics.UFSCounters
	calls         metrics.Calls
	watch         *ufs.Watch
	stores        *namespace.Stores
	ns            *namespace.Namespace
	jobs          *scheduler.Scheduler
	invalidations *invalidation.Service
	dirTimes      *dirtimes.Times
	attrLog       *attrindex.Log
	editor        *edit.Editor
	modes         *modes.Guard
	dirLeases     *dirlease.Table
	native        *native.Service
	snapshots     *snapshots.Service
	mounts        *mounts.Service
	rules         *rules.Service
	hosts         *hosts.Service
}

// wireCluster makes the parts that know who belongs to the cluster.
func (m *instance) wireCluster() {
	cfg, deps := &m.cfg, &m.deps
	m.node = consensus.New(consensus.Config{
		ID: cfg.ID, Advertise: cfg.AdvertiseRaft,
		HeartbeatTimeout: cfg.RaftHeartbeatTimeout.Std(), ElectionTimeout: cfg.RaftElectionTimeout.Std(),
		LeaderLeaseTimeout: cfg.RaftLeaderLeaseTimeout.Std(), CommitTimeout: cfg.RaftCommitTimeout.Std(), ApplyTimeout: cfg.ApplyTimeout.Std(),
		SnapshotInterval: cfg.RaftSnapshotInterval.Std(), SnapshotEntries: cfg.RaftSnapshotEntries, TrailingEntries: cfg.RaftTrailingEntries,
	}, consensus.Deps{
		Dir: deps.DataDir, Listener: deps.Raft, Security: deps.Security, Log: m.log, FSM: m.store, FSMFiles: []string{stateFile},
		Applied:    func() uint64 { return m.store.State().Index },
		WALAllowed: func() bool { return m.store.State().WantsWAL() },
		AddressOf:  func(id string) string { return m.store.State().Masters[id].GRPC },
		OnSuspend:  m.callers.CloseConns, // calls that wait for the disk are repeated at another master
	})
	address := cfg.AdvertiseGRPC
	if address == "" {
		address = deps.GRPC.Addr().String()
	}
	m.raft = replica.New(replica.Deps{
		Node: m.node, Store: m.store, GRPC: address, HTTP: deps.HTTPAddr, Version: deps.Version, Clock: m.clock, Log: m.log,
		Veto: func(ctx context.Context) error { return m.history.Veto(ctx) }, // which is made later
	})

	m.blocks = blockmap.New(m.clock.Now)
	m.members = members.NewTable(members.Config{
		SuspectAfter: cfg.SuspectAfter.Std(), LostAfter: cfg.LostAfter.Std(), WholeFileLimit: int64(cfg.WholeFileLimit),
		HotRate: int64(cfg.HotRate), HotReplicas: cfg.HotReplicas, HotHold: cfg.HotHold.Std(),
		MaxClients: cfg.MaxClients, ClientTTL: cfg.ClientTTL.Std(),
	}, m.clock.Now, m.store.State, m.blocks)
	m.workers = members.NewPool(deps.Security.To(security.Worker), cfg.WorkerTimeout.Std(), m.log)
	m.announcements = members.NewAnnouncements(m.clock.Now)
	m.history = history.New(history.Deps{Raft: m.raft, Generation: m.node.Generation, Now: m.clock.Now, Log: m.log})

	var voters []raft.Server
	for _, v := range cfg.Voters {
		voters = append(voters, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(v.ID), Address: raft.ServerAddress(v.Raft)})
	}
	m.peers = group.NewPeers(deps.Security)
	m.group = group.New(group.Deps{
		Raft: m.raft, Node: m.node, Peers: m.peers, Members: m.members, Announcements: m.announcements,
		Voters: voters, Join: cfg.Join, Seeds: deps.Masters, DataDir: deps.DataDir, Version: deps.Version, Security: deps.Security, Clock: m.clock, Log: m.log,
		OwnEvidence: m.history.Evidence, Journal: m.journal,
		// These parts are made later.
		OwnHealth:       func() *api.NativeHealth { return m.native.Health() },
		OwnErrors:       func() []*api.UFSTrouble { return m.mounts.OwnErrors() },
		PrepareHandOver: func(ctx context.Context) { m.dirTimes.PrepareHandOver(ctx) },
	})
	m.integrity = integrity.New(integrity.Deps{
		Raft: m.raft, Node: m.node, Dial: m.peers.Conn, DataDir: deps.DataDir, Version: deps.Version, Log: m.log,
	})
}

// wireServices makes the parts that know the namespace and what is cached of it.
func (m *instance) wireServices() {
	cfg := &m.cfg
	m.posted, m.mountsChanged = await.NewBroadcast(), await.NewBroadcast()
	m.counters, m.calls = metrics.NewUFSCounters(), metrics.NewCalls()
	m.watch = ufs.NewWatch(m.openMount, false, m.log)
	m.watch.SetMounts(mounts.Paths(m.store.State()))
	m.stores = namespace.NewStores(m.deps.UFS, m.counters, m.watch, m.log)
	m.stores.Native = func(mount uint64) ufs.Store { return native.Store{Trees: m.store, Volume: mount} }
	m.ns = namespace.New(cfg.Config, m.clock.Now, m.store.State, m.stores)

	m.jobs = scheduler.New(scheduler.Config{
		Jobs: cfg.Jobs, TasksPerWorker: cfg.TasksPerWorker, TaskItems: cfg.TaskItems, TaskBytes: int64(cfg.TaskBytes), ItemAttempts: cfg.ItemAttempts,
		JobCommitInterval: cfg.JobCommitInterval.Std(), TicketTTL: cfg.TicketTTL.Std(), Job: cfg.Job,
	}, scheduler.Deps{
		Raft: m.raft, Namespace: m.ns, Members: m.members, Workers: m.workers,
		Files:  &jobfiles.Store{Dir: jobfiles.Dir(filepath.Join(m.deps.DataDir, jobFilesDir)), Group: m.group.FilePeers},
		Secure: m.deps.Security.On, WatchInterval: watchJobInterval, Clock: m.clock, Log: m.log,
	})
	m.invalidations = invalidation.New(invalidation.Deps{
		Raft: m.raft, Namespace: m.ns, Dial: m.peers.Conn, LoadChanged: m.jobs.LoadChanged,
		Posted: m.posted, MountsChanged: m.mountsChanged, Syncs: fairshare.New(invalidation.MaxSyncs),
		SyncTimeout: cfg.SyncPatience.Std(), ApplyTimeout: cfg.ApplyTimeout.Std(), Clock: m.clock, Log: m.log,
	})
	m.dirTimes = dirtimes.New(dirtimes.Deps{
		Raft: m.raft, Saved: m.store.DirTime, PlaceOf: m.ns.PlaceOf, Now: m.clock.Now, Log: m.log,
	})
	m.attrLog = attrindex.NewLog(attrindex.LogDeps{
		Apply: m.raft.Apply, State: m.store.State, Logged: m.store.LoggedAttributes, IndexOf: m.ns.Index, AwaitMounts: m.members.AwaitMounts, Log: m.log,
	})
	m.ns.UseAttrLog(m.attrLog)
	m.ns.OnChange(m.invalidations.Listed)
	m.editor = edit.New(m.ns, m.stores, m.clock.Now, m.invalidations.Written)
	m.editor.OnTouch(m.dirTimes.Touch)
	m.editor.OnNewDirs(m.invalidations.NewDirs)
	m.modes = modes.New(modes.Deps{State: m.store.State, Trees: m.store.Trees, Namespace: m.ns, Editor: m.editor, Off: m.deps.Security.IgnoresModes()})
	m.dirLeases = dirlease.New(m.clock, m.log)
	m.native = native.New(native.Deps{
		Raft: m.raft, Store: m.store, Members: m.members, Workers: m.workers,
		Stored: m.editor.Stored, Invalidations: m.invalidations, BackupKeep: cfg.BackupKeep.Std(), Clock: m.clock, Log: m.log,
		Namespace: m.ns, Stores: m.stores, DirTime: m.dirTimes.ModTime, Modes: m.modes, Secure: m.deps.Security.On,
		History: m.history, DirLeases: m.dirLeases, RepairBandwidth: int64(cfg.RepairBandwidth), Majority: m.raft.Node.Majority,
		Uncover: func(ctx context.Context, mount fsm.Mount) error { return m.mounts.Uncover(ctx, mount) }, // which is made later
	})
	m.snapshots = snapshots.New(snapshots.Deps{
		Raft: m.raft, Store: m.store, Volumes: native.Volumes{Service: m.native}, Namespace: m.ns, Stores: m.stores, Modes: m.modes,
		Workers: m.members.Live, Secure: m.deps.Security.On, SpoolDir: m.deps.DataDir, Clock: m.clock, Log: m.log,
	})
	m.editor.UseTrees(m.native)
	m.jobs.Writing = copyjob.Writing{
		Editor: m.editor, Modes: m.modes, Trees: m.native, Stores: m.stores, SpoolDir: m.deps.DataDir, AwaitHolders: m.invalidations.AwaitHolders,
		AwaitHistory: m.history.Await,
	}
	m.ns.UseOverlay(native.Overlay{Service: m.native})
	m.mounts = mounts.New(mounts.Config{
		BlockSize: cfg.BlockSize, FreshnessTTL: cfg.FreshnessTTL.Std(), UFSTimeout: cfg.UFSTimeout.Std(), ProbeTimeout: cfg.ProbeTimeout,
	}, mounts.Deps{
		Raft: lockGuard{m.raft, m.native}, Store: m.store, Stores: m.stores, Watch: m.watch,
		Members: m.members, Workers: m.workers, Invalidate: m.rebound, Flush: m.native.FlushAll, FreeByDomain: m.native.FreeByDomain,
		MountsChanged: m.mountsChanged, Clock: m.clock, Log: m.log,
	})
	m.rules = &rules.Service{
		Raft: m.raft, Answered: m.store.Answered, Namespace: m.ns, Members: m.members, Workers: m.workers,
		Posted: m.posted, Log: m.log,
	}
	m.hosts = &hosts.Service{Raft: m.raft, AuthorityDir: cfg.AuthorityDir, Changed: await.NewBroadcast(), Stopping: m.raft.Stopping, Clock: m.clock}
}

// lockGuard keeps an under-store from changing the kind of its locks while it has some.
type lockGuard struct {
	mounts.Raft

	locks *native.Service
}

func (g lockGuard) Apply(ctx context.Context, c fsm.Command) (result fsm.Result, err error) {
	err = g.locks.WithoutPathLocks(ctx, c.SetUFS, func() (err error) {
		result, err = g.Raft.Apply(ctx, c)
		return err
	})
	return result, err
}

// rebound returns when the mounts know of a change of the mount table at p.
func (m *instance) rebound(ctx context.Context, p string) {
	m.invalidations.Rebound(ctx, p)
	_ = m.dirLeases.AwaitRevoked(ctx) // the caller has gone
}

// openMount is the ufs.MountOpener of the watch.
func (m *instance) openMount(ctx context.Context, id uint64) (ufs.Store, func(), error) {
	mount, ok := m.store.State().MountByID(id)
	if !ok {
		return nil, nil, errs.E(errs.NotFound, "", "", nil)
	}
	return m.stores.Use(ctx, mount)
}

func (m *instance) serverDeps() rpc.Deps {
	return rpc.Deps{
		Raft: m.raft, Store: m.store, Namespace: m.ns, Editor: m.editor, Modes: m.modes, DirTimes: m.dirTimes,
		Members: m.members, Workers: m.workers, Blocks: m.blocks, History: m.history, Counters: m.counters, Calls: m.calls,
		Hosts: m.hosts, Group: m.group, Integrity: m.integrity, Mounts: m.mounts, Rules: m.rules, Jobs: m.jobs, Invalidations: m.invalidations, Native: m.native, Snapshots: m.snapshots,
		Access:         &authz.Service{Raft: m.raft, Leases: m.dirLeases, Invalidate: m.invalidations.Rebound, Security: m.deps.Security, Now: m.clock.Now},
		WholeFileLimit: int64(m.cfg.WholeFileLimit), Security: m.deps.Security, Now: m.clock.Now,
	}
}

func (m *instance) metricSources() metrics.Sources {
	return metrics.Sources{
		State: m.store.State, Leading: m.raft.Leading, Members: m.members, Blocks: m.blocks, Namespace: m.ns, Watch: m.watch, Counters: m.counters, Calls: m.calls,
		Native: m.native.Health, Leases: m.dirLeases.Figures, OldImage: m.history.Evidence, Damage: m.journal.Last, Dir: m.deps.DataDir, DiskFault: m.node.DiskFault,
	}
}

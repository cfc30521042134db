package cachemaster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"millrace/cachemaster/events"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/mounts"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/internal/rpc"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/security"
	"millrace/ufs"
)

// Deps is what a master is given.
type Deps struct {
	UFS ufs.Registry
	// GRPC and Raft are the listeners; the master closes them.
	GRPC, Raft net.Listener
	// Security is how connections to and from others are made.
	Security security.Transport
	// HTTPAddr is where the process's HTTP server is reached; it is passed on.
	HTTPAddr string
	// DataDir holds the master's state. It exists and is nobody else's.
	DataDir string
	// Version is the program's, for others to see.
	Version string
	// Masters are the gRPC addresses of the group's masters, as workers and
	// clients know them; this one's may be among them.
	Masters []string
}

// The names of what a master keeps in its data directory, beside Raft's own files.
const (
	stateFile   = "state.db"
	jobFilesDir = "jobs"
)

// Master is one process of the masters' group.
type Master struct {
	cfg  Config
	deps Deps
	log  *slog.Logger
	parts
}

// New makes a master: it opens the state machine's file, and starts nothing.
// Run must be called; it closes what New opened, and the listeners.
func New(cfg Config, deps Deps, log *slog.Logger, reg prometheus.Registerer) (*Master, error) {
	return newMaster(cfg, deps, log, reg, await.SystemClock{})
}

func newMaster(cfg Config, deps Deps, log *slog.Logger, reg prometheus.Registerer, clock await.Clock) (_ *Master, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("configuration of the master: %w", err)
	}
	m := &Master{cfg: cfg, deps: deps, log: log}
	m.clock = clock
	if m.store, err = fsm.Open(filepath.Join(deps.DataDir, stateFile), m.stateChanged); err != nil {
		return nil, err
	}
	m.wireCluster()
	m.wireServices()
	if err := m.registerMetrics(reg); err != nil {
		return nil, errors.Join(err, m.store.Close())
	}
	return m, nil
}

// Run serves until ctx ends or the master cannot go on, and returns when all
// that it started has ended. It may be called once.
func (m *Master) Run(ctx context.Context) (err error) {
	if err := m.group.Open(); err != nil {
		_ = m.deps.GRPC.Close() // it has served nobody
		return errors.Join(err, m.node.Close(), m.store.Close())
	}
	server := rpc.NewServer(m.serverDeps())
	ended := make(chan error, 3)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := server.Serve(fairshare.Listener(m.deps.GRPC, rpc.MaxConnections)); err != nil {
			ended <- fmt.Errorf("serve gRPC: %w", err)
		}
	})
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	wg.Go(func() {
		if err := m.group.Enter(background); err == nil {
			m.runAsMember(background)
		} else if background.Err() == nil {
			ended <- err
		}
	})
	wg.Go(func() { ended <- m.group.WatchGeneration(background) })

	select {
	case <-ctx.Done():
	case <-m.store.Failed():
		err = errs.E(errs.Internal, "run state machine", "", m.store.Err())
	case <-m.node.Failed():
		err = m.node.Err()
	case err = <-ended:
	}

	// The stop order: hand over leadership, stop RPC, scheduler, Raft, bbolt.
	if m.raft.Running() {
		m.dirTimes.PrepareHandOver(background)
		m.node.HandOver()
	}
	m.raft.Stop()
	stopServer(server, m.cfg.StopTimeout.Std())
	cancel()
	wg.Wait()
	m.invalidations.Wait()
	m.ns.Close()
	m.stores.Close()
	return errors.Join(err, m.workers.Close(), m.peers.Close(), m.node.Close(), m.store.Close())
}

// runAsMember does what every master of the group does, until ctx ends.
func (m *Master) runAsMember(ctx context.Context) {
	runAll(ctx,
		func(ctx context.Context) {
			m.raft.Run(ctx, replica.Leader{Prepare: m.prepareToLead, Serve: m.runAsLeader})
		},
		func(ctx context.Context) { m.node.Run(ctx, m.clock) },
		m.group.Run, m.members.Run, m.builds.Run, m.watch.Run, m.jobs.KeepFiles,
	)
}

// prepareToLead resets what this master may remember of an earlier term.
func (m *Master) prepareToLead() {
	m.ns.Forget()
	m.editor.TakeOver(mounts.WritablePaths(m.store.State()))
	m.invalidations.TakeOver()
	m.announcements.BeginTerm(m.clock.Now())
	m.members.BeganToLead()
}

// runAsLeader does what only the leader does, until ctx ends.
func (m *Master) runAsLeader(ctx context.Context) {
	m.members.Changed.Notify()
	defer m.members.Changed.Notify()
	runAll(ctx,
		func(ctx context.Context) { m.ns.Refresh(ctx, m.clock.After) },
		m.invalidations.Run, m.dirTimes.Run, m.rules.CheckVersions, m.mounts.SweepUploads, m.jobs.Run, m.native.Run, m.native.Upkeep.Run,
		m.native.Uploader.Run, m.snapshots.Run,
	)
}

// stateChanged is told of each new state, on Raft's goroutine.
func (m *Master) stateChanged(old, next *fsm.State) {
	if old.MountsVersion != next.MountsVersion {
		m.ns.MountsChanged(next)
		m.watch.SetMounts(mounts.Paths(next))
		m.mountsChanged.Notify()
	}
	if old.Notices.Last() != next.Notices.Last() {
		m.posted.Notify()
	}
	if old.MountsVersion != next.MountsVersion || old.PlacementEpoch != next.PlacementEpoch || old.ClusterID != next.ClusterID {
		m.members.Changed.Notify()
	}
	m.builds.DropRemoved(old, next)
	m.jobs.StateChanged(old, next)
}

// Ready returns nil when a leader is known and the state machine has caught
// up with what is known to be committed.
func (m *Master) Ready() error { return m.raft.Ready() }

// Events returns the endpoint for event notifications of S3. secret returns what senders
// must know, "" if events are off; sns carries the confirmations of subscriptions.
func (m *Master) Events(secret func() (string, error), sns http.RoundTripper) http.Handler {
	return events.NewHandler(secret, m.invalidations.TakeEvents, sns, m.log)
}

// runAll runs the loops side by side, and returns when all have.
func runAll(ctx context.Context, loops ...func(context.Context)) {
	var wg sync.WaitGroup
	for _, loop := range loops {
		wg.Go(func() { loop(ctx) })
	}
	wg.Wait()
}

// stopServer lets calls end by themselves for a while.
func stopServer(s *grpc.Server, wait time.Duration) {
	t := time.AfterFunc(wait, s.Stop)
	defer t.Stop()
	s.GracefulStop()
}

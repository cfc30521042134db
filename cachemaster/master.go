package cachemaster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"millrace/cachemaster/events"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/metrics"
	"millrace/internal/errs"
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

// Master is one process of the masters' group. After damage to its files it repairs them, and
// starts again on the same listeners.
type Master struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	clock   await.Clock
	journal *damage.Journal

	grpc, raft *sharedListener
	current    atomic.Pointer[instance]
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
	m := &Master{cfg: cfg, deps: deps, log: log, clock: clock, grpc: share(deps.GRPC), raft: share(deps.Raft)}
	if m.journal, err = damage.OpenJournal(deps.DataDir); err != nil {
		return nil, err
	}
	if err := m.open(); err != nil {
		return nil, err
	}
	if err := metrics.Register(reg, func() metrics.Sources { return m.current.Load().metricSources() }); err != nil {
		return nil, errors.Join(err, m.current.Load().store.Close())
	}
	return m, nil
}

// open makes the next instance.
func (m *Master) open() error {
	next, err := m.newInstance()
	if found := damage.In(err); found != nil && consensus.HasLog(m.deps.DataDir) {
		if err = m.dropState(m.reportOf(found)); err == nil {
			next, err = m.newInstance()
		}
	}
	if err == nil {
		m.current.Store(next)
	}
	return err
}

// Run serves until ctx ends or the master cannot go on, and returns when all
// that it started has ended. It may be called once.
func (m *Master) Run(ctx context.Context) error {
	stopGRPC, stopRaft := m.grpc.serve(), m.raft.serve()
	defer stopGRPC()
	defer stopRaft()
	restarts := rate.NewLimiter(rate.Every(restartInterval), restartBurst)
	for {
		again := false
		err := m.current.Load().run(ctx, func(cause error) {
			if again = needsRepair(cause) && ctx.Err() == nil && restarts.Allow(); !again {
				m.grpc.closeWithLent()
				m.raft.closeWithLent()
			}
		})
		if !again {
			return err
		}
		if err := m.repair(err); err != nil {
			return err
		}
		if err := m.open(); err != nil {
			return err
		}
	}
}

// Ready returns nil when a leader is known and the state machine has caught
// up with what is known to be committed.
func (m *Master) Ready() error {
	if report := m.journal.Last(); report.Stage != damage.Healthy {
		return errs.E(errs.Unavailable, "", "", errors.New("the master is being rebuilt from the others: "+report.Cause))
	}
	return m.current.Load().raft.Ready()
}

// Events returns the endpoint for event notifications of S3. secret returns what senders
// must know, "" if events are off; sns carries the confirmations of subscriptions.
func (m *Master) Events(secret func() (string, error), sns http.RoundTripper) http.Handler {
	take := func(ctx context.Context, all []events.Event) (int64, error) {
		return m.current.Load().invalidations.TakeEvents(ctx, all)
	}
	return events.NewHandler(secret, take, sns, m.log)
}

package local

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/gateway/judge"
	"millrace/gateway/lookahead"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/peercred"
)

const (
	// acceptAgain is the pause after Accept has failed because too many files are open.
	acceptAgain = 100 * time.Millisecond
	// refuseTimeout limits the time to tell a client that there are too many connections.
	refuseTimeout = time.Second
)

// Deps are the dependencies of a Server.
type Deps struct {
	// Client is the SDK; see ClientOf.
	Client Client
	// Listener listens on the socket. Run closes it.
	Listener net.Listener
	// DescriptorUIDs are the users beside root and this process's own who get
	// descriptors of cached files.
	DescriptorUIDs []int
	// Version is what hello reports.
	Version string
	// Judge is the authorizer. Its zero value is for a gateway without security.
	Judge judge.Judge
}

// Server answers the programs of this host.
type Server struct {
	cfg    Config
	deps   Deps
	log    *slog.Logger
	count  *metrics
	memory budget

	changer Changer // nil: the client cannot write

	watchers watchers
	prefetch *prefetcher
	ahead    *lookahead.Lister
	tickets  *tickets
	ops      map[string]operation
	bound    *access.Cache[struct{}, mountTable]
	started  *lru.Cache[string, []string] // by job; see noteJob

	slots     *fairshare.Slots // one for each connection
	keepsIdle atomic.Bool

	mu    sync.Mutex
	conns int
	idle  time.Time // since when there is no connection
}

// New makes a Server. It starts nothing. reg may be nil.
func New(cfg Config, d Deps, log *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, errs.E(errs.Invalid, "local gateway", "", err)
	}
	s := &Server{
		cfg: cfg, deps: d, log: log, prefetch: newPrefetcher(d.Client), ahead: lookahead.New(d.Client, nil),
		tickets: newTickets(), ops: operations(), bound: newMountCache(d.Client),
		slots: fairshare.Descriptors(cfg.Connections), idle: time.Now(),
	}
	s.changer, _ = d.Client.(Changer)
	s.started, _ = lru.New[string, []string](maxStarted) // fails for a size below one only
	s.memory.left.Store(int64(cfg.Memory))
	var err error
	if s.count, err = newMetrics(reg, s); err != nil {
		return nil, errs.E(errs.Exists, "metrics of the local gateway", "", err)
	}
	return s, nil
}

// IdleSince returns when the last program disconnected, or the zero time while one is connected.
func (s *Server) IdleSince() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.idle
}

// Run serves until ctx ends or the listener fails, and waits for all its goroutines.
func (s *Server) Run(ctx context.Context) error {
	defer s.count.unregister()
	ctx, cancel := context.WithCancel(ctx)
	var serving sync.WaitGroup
	defer serving.Wait()
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = s.deps.Listener.Close() })() // ends Accept
	defer s.deps.Listener.Close()
	defer s.deps.Client.OnRecall(s.watchers.recalled)()
	serving.Go(func() { s.prefetch.run(ctx) })
	serving.Go(func() { s.ahead.Run(ctx) })
	for {
		nc, err := s.deps.Listener.Accept()
		switch {
		case ctx.Err() != nil:
			if err == nil {
				nc.Close()
			}
			return nil
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, syscall.ECONNABORTED):
			s.log.Warn("a program cannot connect to the local gateway", "error", err)
			select {
			case <-ctx.Done():
			case <-time.After(acceptAgain):
			}
			continue
		case err != nil:
			return errs.Wrap(err, "accept on", s.deps.Listener.Addr().String())
		}
		c := newConn(s, nc, peercred.MayHaveDescriptors(nc, s.deps.DescriptorUIDs))
		if !s.enter(c) {
			c.writeTimeout = refuseTimeout
			c.fail(ctx, errs.E(errs.Busy, "connect", "", fmt.Errorf("too many programs are connected, %d of them by %s", s.slots.Held(c.user), c.user)).
				WithHint("close some connections, or raise gateway.connections"))
			nc.Close()
			continue
		}
		serving.Go(func() {
			defer s.leave(c)
			defer context.AfterFunc(ctx, func() { _ = nc.Close() })() // ends serve
			c.serve(ctx)
		})
	}
}

// enter counts a connection, unless its user is at the limit.
func (s *Server) enter(c *conn) bool {
	if !s.slots.TryAcquire(c.user) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conns++
	s.idle = time.Time{}
	return true
}

func (s *Server) leave(c *conn) {
	s.slots.Release(c.user)
	c.nc.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns--; s.conns == 0 {
		s.idle = time.Now()
	}
}

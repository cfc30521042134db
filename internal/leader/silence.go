package leader

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/wait"
)

// attempt runs f against one master. After Config.Silence the attempt is watched: it
// ends as soon as another master leads, or when the retry budget is spent and the master
// does not answer at all. A leader that is alive may take as long as f allows.
func (m *Masters) attempt(ctx, budget context.Context, how Repeat, addr string, cc *grpc.ClientConn, f Func) error {
	ctx, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	var reason error // why the attempt was abandoned
	watched := make(chan struct{})
	timer := time.AfterFunc(m.cfg.Silence, func() {
		defer close(watched)
		if reason = m.watch(ctx, budget, how, addr); reason != nil {
			abandon(reason)
		}
	})
	err := f(ctx, cc)
	if timer.Stop() {
		return err
	}
	abandon(nil) // which ends the watch, too
	<-watched
	if err != nil && reason != nil {
		return reason
	}
	return err
}

// watch polls the masters until ctx ends, or returns why to abandon the attempt at addr.
func (m *Masters) watch(ctx, budget context.Context, how Repeat, addr string) error {
	for silent := time.Now(); ; {
		leads, named, alive := m.poll(ctx, addr)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the attempt is over
		}
		leader, pause := cmp.Or(leads, named), maxLeaderPause
		if alive {
			silent, pause = time.Now().Add(m.cfg.Silence), m.cfg.Silence // it is working on the call; silence begins with the next poll
		}
		moved := leader != "" && leader != addr
		switch {
		case moved && how == Always:
			return &rpcerr.NotLeader{Leader: leader}
		case moved, budget.Err() != nil && time.Since(silent) >= m.cfg.Silence:
			return errs.E(errs.Unavailable, "", "", fmt.Errorf("master %s has not answered for %v", addr, m.cfg.Silence))
		}
		if wait.For(ctx, min(pause, m.cfg.Silence)) != nil {
			return nil //nolint:nilerr // the attempt is over
		}
	}
}

// untilSilent returns when the master at cc stops answering, or ctx ends.
func (m *Masters) untilSilent(ctx context.Context, cc *grpc.ClientConn) {
	silence := m.cfg.Silence
	for wait.For(ctx, 2*silence) == nil {
		within, cancel := context.WithTimeout(ctx, silence)
		_, err := api.NewGroupServiceClient(cc).Leader(within, &api.LeaderRequest{})
		cancel()
		if err != nil {
			return
		}
	}
}

// find polls the masters and remembers the one that claims to lead. Concurrent callers
// share one search.
func (m *Masters) find(ctx context.Context) {
	m.mu.Lock()
	if search := m.search; search != nil {
		m.mu.Unlock()
		select {
		case <-search:
		case <-ctx.Done():
		}
		return
	}
	search := make(chan struct{})
	m.search = search
	m.mu.Unlock()
	// The leader that followers name may be the one that has just died.
	if leads, _, _ := m.poll(ctx, ""); leads != "" {
		m.answered(leads)
	}
	m.mu.Lock()
	m.search = nil
	m.mu.Unlock()
	close(search)
}

// Leader returns the address of the master that says it leads; "" if none does within a moment.
func (m *Masters) Leader(ctx context.Context) string {
	leads, named, _ := m.poll(ctx, "")
	if leads == "" && named != "" && m.learn(named) {
		leads, _, _ = m.poll(ctx, "")
	}
	return leads
}

// poll asks all masters who leads, with a short timeout. leads is a master that claims to
// lead, named is a leader other than addr that a follower names, and alive says whether
// the master at addr answered.
func (m *Masters) poll(ctx context.Context, addr string) (leads, named string, alive bool) {
	ctx, cancel := context.WithTimeout(ctx, min(maxLeaderPause, m.cfg.Silence))
	defer cancel()
	m.mu.Lock()
	conns := map[string]*grpc.ClientConn{}
	for _, a := range m.addrs {
		if cc, err := m.conn(a); err == nil {
			conns[a] = cc
		}
	}
	m.mu.Unlock()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for a, cc := range conns {
		wg.Go(func() {
			reply, err := api.NewGroupServiceClient(cc).Leader(ctx, &api.LeaderRequest{})
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
			case reply.GetLeads():
				leads, alive = a, alive || a == addr
				if a != addr {
					cancel() // that will do; the others may be silent, too
				}
			default:
				alive = alive || a == addr
				if reply.GetAddress() != addr {
					named = reply.GetAddress()
				}
			}
		})
	}
	wg.Wait()
	return leads, named, alive
}

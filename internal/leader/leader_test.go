package leader

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/rpcconn"
	"millrace/internal/rpcerr"
	"millrace/internal/security"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeMaster answers who leads, and one call.
type fakeMaster struct {
	api.UnimplementedGroupServiceServer

	addr  string
	calls atomic.Int64
	// missIn counts down to a question who leads that is not answered.
	missIn atomic.Int64

	mu         sync.Mutex
	leader     string        // the address of the leader; empty: this one
	notLeading bool          // and it knows no leader
	frozen     chan struct{} // nothing is answered until it is closed
	slow       chan struct{} // the same, except for who leads
}

func newFakeMaster() *fakeMaster { return &fakeMaster{} }

func (m *fakeMaster) serve(t *testing.T) (stop func()) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m.addr = l.Addr().String()
	s := grpc.NewServer(rpcconn.ServerOptions(security.Transport{})...)
	api.RegisterGroupServiceServer(s, m)
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Serve(l) })
	stop = func() { s.Stop(); wg.Wait() }
	t.Cleanup(stop)
	return stop
}

// Leader implements api.GroupServiceServer.
func (m *fakeMaster) Leader(ctx context.Context, _ *api.LeaderRequest) (*api.LeaderReply, error) {
	if m.missIn.Add(-1) == 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	m.mu.Lock()
	frozen := m.frozen
	m.mu.Unlock()
	if frozen != nil {
		<-frozen
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.notLeading || m.leader != "" && m.leader != m.addr {
		return &api.LeaderReply{Address: m.leader}, nil
	}
	return &api.LeaderReply{Address: m.addr, Leads: true}, nil
}

func (m *fakeMaster) set(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *fakeMaster) ListMasters(ctx context.Context, _ *api.ListMastersRequest) (*api.ListMastersReply, error) {
	m.calls.Add(1)
	var slow chan struct{}
	if m.set(func() { slow = m.slow }); slow != nil {
		<-slow
	}
	if who, _ := m.Leader(ctx, nil); !who.GetLeads() {
		return nil, &rpcerr.NotLeader{Leader: who.GetAddress()}
	}
	return &api.ListMastersReply{}, nil
}

// freeze makes a master silent until the test ends, as SIGSTOP does: what was
// asked is never answered.
func freeze(t *testing.T, m *fakeMaster) {
	t.Helper()
	ch := make(chan struct{})
	m.set(func() { m.frozen = ch })
	t.Cleanup(func() { close(ch) })
}

// blackHole is the address of a host that takes connections and says nothing.
func blackHole(t *testing.T) string {
	t.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.Addr().String()
}

// quick makes silence noticed soon.
func quick(c *Config) { c.Silence = 20 * time.Millisecond }

func dial(t *testing.T, addrs []string, change ...func(*Config)) *Masters {
	t.Helper()
	cfg := Config{Addresses: addrs, CallTimeout: time.Minute, Silence: time.Second, RetryFor: time.Minute}
	for _, f := range change {
		f(&cfg)
	}
	m := New(cfg)
	t.Cleanup(func() { _ = m.Close() })
	return m
}

func ask(ctx context.Context, cc *grpc.ClientConn) error {
	_, err := api.NewGroupServiceClient(cc).ListMasters(ctx, &api.ListMastersRequest{})
	return err
}

// stat makes a call that may be repeated, as Client.Stat does.
func stat(t *testing.T, m *Masters) error {
	t.Helper()
	return m.Call(t.Context(), "stat", "/x", ask)
}

// free makes a call that must not be done twice, as Client.Free does.
func free(t *testing.T, m *Masters) error {
	t.Helper()
	return m.Retry(t.Context(), IfRefused, ask)
}

// TestNeverHangs: with every master silent, a call ends when its budget does,
// long before one attempt would.
func TestNeverHangs(t *testing.T) {
	frozen := newFakeMaster()
	frozen.serve(t)
	freeze(t, frozen)
	for name, masters := range map[string][]string{
		"frozen": {frozen.addr}, "black hole": {blackHole(t)}, "both": {blackHole(t), frozen.addr},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, masters, quick, func(c *Config) {
				c.RetryFor, c.CallTimeout = 200*time.Millisecond, time.Hour
			})
			if err := stat(t, c); !errors.Is(err, errs.Unavailable) {
				t.Errorf("stat: %v", err)
			}
			if err := free(t, c); !errors.Is(err, errs.Unavailable) {
				t.Errorf("free: %v", err)
			}
		})
	}
}

// TestWaitsForASlowLeader: one that works on a call for long, and says that it
// is there, is not left, and is asked once. That holds if it misses one question.
func TestWaitsForASlowLeader(t *testing.T) {
	slow, other := newFakeMaster(), newFakeMaster()
	slow.serve(t)
	other.serve(t)
	other.set(func() { other.leader = slow.addr })
	c := dial(t, []string{slow.addr, other.addr}, func(c *Config) {
		// It has the silence's time to say that it is there, on a busy machine too.
		c.Silence, c.RetryFor = time.Second, 50*time.Millisecond
	})
	release := make(chan struct{})
	slow.set(func() { slow.slow = release })
	slow.missIn.Store(2)
	done := make(chan error, 1)
	go func() { done <- stat(t, c) }()
	select {
	case err := <-done:
		t.Fatalf("the call ended: %v", err)
	case <-time.After(4 * c.cfg.Silence):
	}
	close(release)
	if err := <-done; err != nil {
		t.Error(err)
	}
	if n := slow.calls.Load(); n != 1 {
		t.Errorf("%d calls", n)
	}
}

// TestFreeIsNotRepeated: what may have been done at the frozen leader, and has
// no key, is not done again.
func TestFreeIsNotRepeated(t *testing.T) {
	old, next := newFakeMaster(), newFakeMaster()
	old.serve(t)
	next.serve(t)
	c := dial(t, []string{old.addr, next.addr}, quick)
	c.answered(old.addr)
	freeze(t, old)
	if err := free(t, c); !errors.Is(err, errs.Unavailable) {
		t.Error(err)
	}
	if n := next.calls.Load(); n != 0 {
		t.Errorf("%d calls at the next leader", n)
	}
}

// TestFindsTheLeader: who leads is found by asking all, whatever the others say
// of it, and those who look for it at the same time ask once.
func TestFindsTheLeader(t *testing.T) {
	var all []*fakeMaster
	var addrs []string
	for range 3 {
		m := newFakeMaster()
		m.serve(t)
		all, addrs = append(all, m), append(addrs, m.addr)
	}
	addrs = append(addrs, blackHole(t))
	gone := blackHole(t)
	all[0].set(func() { all[0].leader = gone })
	all[1].set(func() { all[1].notLeading = true })
	all[2].set(func() { all[2].notLeading = true })
	c := dial(t, addrs)
	c.find(t.Context())
	if c.known() != "" {
		t.Errorf("%s leads, and nobody does", c.known())
	}
	all[2].set(func() { all[2].notLeading = false })
	for c.known() != all[2].addr { // the search is short, and the machine may be busy
		c.find(t.Context())
	}
	c.failed(all[1].addr)
	if c.known() != all[2].addr {
		t.Error("the leader is forgotten for the failure of another one")
	}
}

func TestLeaderThatOnlyAFollowerKnows(t *testing.T) {
	leader, follower := newFakeMaster(), newFakeMaster()
	leader.serve(t)
	follower.leader = leader.addr
	follower.serve(t)
	m := dial(t, []string{follower.addr})
	must.Eventually(t, "the leader is found", func() bool { return m.Leader(t.Context()) == leader.addr })
}

// TestLeaderIsFoundForOneAttempt: what is not repeated does not fail for a master
// that is not there.
func TestLeaderIsFoundForOneAttempt(t *testing.T) {
	gone, leader := newFakeMaster(), newFakeMaster()
	gone.serve(t)()
	leader.serve(t)
	c := dial(t, []string{gone.addr, leader.addr})
	if err := free(t, c); err != nil {
		t.Error(err)
	}
}

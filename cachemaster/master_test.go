package cachemaster

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/size"
	"millrace/internal/testmode"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

// testClock is a clock that tests move.
type testClock struct {
	mu     sync.Mutex
	ahead  time.Duration
	frozen time.Time // zero while it runs
	timers map[*testTimer]struct{}
}

// testTimer waits for the time of a testClock to come, by itself or by a move.
type testTimer struct {
	at     time.Time
	passed chan time.Time
	fire   func() // once
}

func (c *testClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now()
}

// now is Now with the lock held.
func (c *testClock) now() time.Time {
	if c.frozen.IsZero() {
		return time.Now().Add(c.ahead)
	}
	return c.frozen.Add(c.ahead)
}

// freeze has Now change only when the test moves the clock. Timers still fire by themselves.
func (c *testClock) freeze() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = time.Now()
}

func (c *testClock) After(d time.Duration) (passed <-chan time.Time, stop func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &testTimer{at: c.now().Add(d), passed: make(chan time.Time, 1)}
	t.fire = sync.OnceFunc(func() { t.passed <- t.at })
	alone := time.AfterFunc(d, t.fire)
	if c.timers == nil {
		c.timers = map[*testTimer]struct{}{}
	}
	c.timers[t] = struct{}{}
	return t.passed, func() {
		alone.Stop()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.timers, t)
	}
}

func (c *testClock) advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ahead += d
	for t := range c.timers {
		if !t.at.After(c.now()) {
			t.fire()
		}
	}
}

// skip moves the clock to the moment that somebody waits for, if anybody does.
func (c *testClock) skip() {
	c.mu.Lock()
	var next time.Duration
	for t := range c.timers {
		if d := t.at.Sub(c.now()); d > 0 && (next == 0 || d < next) {
			next = d
		}
	}
	c.mu.Unlock()
	c.advance(next)
}

func testConfig() Config {
	c := testmode.WithTimers("master", DefaultConfig())
	c.RaftCommitTimeout = size.Duration(5 * time.Millisecond)
	c.JobCommitInterval = size.Duration(20 * time.Millisecond)
	c.BlockSize = size.Bytes(block.MinBlockSize)
	return c
}

// cluster is a running master with its clients.
type cluster struct {
	master   *Master
	m        *instance // its first
	clock    *testClock
	conn     *grpc.ClientConn
	ns       api.NamespaceServiceClient
	ufs      api.UFSServiceClient
	jobs     api.JobServiceClient
	status   api.ClusterServiceClient
	registry api.WorkerRegistryServiceClient
	stop     func() // ends the master and waits for it
	beating  sync.WaitGroup
	quiet    chan struct{} // closed when heartbeats end
}

func listen(t testing.TB) net.Listener {
	t.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// start runs a master on dir until the test ends.
func start(t testing.TB, dir string, stores map[string]*memufs.Store, cfg Config) *cluster {
	t.Helper()
	deps := Deps{UFS: memufs.Registry(stores), GRPC: listen(t), Raft: listen(t), DataDir: dir}
	c := startWith(t, deps, cfg)
	must.Eventually(t, "the master leads", func() bool { return c.master.Ready() == nil })
	return c
}

func startWith(t testing.TB, deps Deps, cfg Config) *cluster {
	t.Helper()
	c := &cluster{clock: &testClock{}, quiet: make(chan struct{})}
	deps.Version = "test"
	var err error
	c.master, err = newMaster(cfg, deps, slog.New(slog.NewTextHandler(t.Output(), nil)), prometheus.NewRegistry(), c.clock)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background()) //nolint:usetesting // ended by stop, before the test's own context
	done := make(chan error, 1)
	c.m = c.master.current.Load()
	go func() { done <- c.master.Run(ctx) }()
	c.conn = dial(t, deps.GRPC.Addr().String())
	c.stop = sync.OnceFunc(func() {
		close(c.quiet)
		c.beating.Wait()
		if err := c.conn.Close(); err != nil {
			t.Errorf("close connection: %v", err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(c.stop)
	c.ns, c.ufs = api.NewNamespaceServiceClient(c.conn), api.NewUFSServiceClient(c.conn)
	c.jobs, c.status = api.NewJobServiceClient(c.conn), api.NewClusterServiceClient(c.conn)
	c.registry = api.NewWorkerRegistryServiceClient(c.conn)
	return c
}

func dial(t testing.TB, address string) *grpc.ClientConn {
	t.Helper()
	conn, err := rpcconn.Dial(address, security.Transport{})
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func (c *cluster) mount(t testing.TB, p, uri string, options map[string]string) *api.UFSMount {
	t.Helper()
	r, err := c.ufs.AddUFS(t.Context(), &api.AddUFSRequest{Path: []byte(p), Uri: uri, Options: options})
	if err != nil {
		t.Fatalf("add %s at %s: %v", uri, p, err)
	}
	return r.GetMount()
}

// list returns the paths of a listing, "/" behind those of directories.
func (c *cluster) list(t testing.TB, r *api.ListRequest) ([]string, error) {
	t.Helper()
	stream, err := c.ns.List(t.Context(), r)
	if err != nil {
		return nil, err
	}
	var paths []string
	for {
		b, err := stream.Recv()
		if err != nil {
			if errors.Is(err, io.EOF) {
				return paths, nil
			}
			return paths, err
		}
		for _, e := range b.GetEntries() {
			p := string(e.GetPath())
			if e.GetType() == api.FileType_FILE_TYPE_DIR {
				p += "/"
			}
			paths = append(paths, p)
		}
	}
}

func (c *cluster) stat(t testing.TB, p string) (*api.StatReply, error) {
	t.Helper()
	r, err := c.ns.Stat(t.Context(), &api.StatRequest{Path: []byte(p), WithTicket: true})
	if err == nil && r.GetEntry() == nil {
		return r, errs.E(errs.NotFound, "stat", p, nil)
	}
	return r, err
}

func wantKind(t testing.TB, what string, err error, kind errs.Kind) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("%s: error %v, want kind %v", what, err, kind)
	}
}

package route

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeMaster is what a Router needs of the masters, in memory.
type fakeMaster struct {
	mu         sync.Mutex
	files      map[string]Version
	membership *api.Membership
	news       chan struct{}
}

func (m *fakeMaster) WatchMembership(ctx context.Context, each func(*api.Membership)) error {
	for {
		m.mu.Lock()
		v, news := m.membership, m.news
		m.mu.Unlock()
		each(v)
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (m *fakeMaster) AccessToken(context.Context) (*api.GetPassReply, error) {
	return nil, errs.Unsupported
}

func (m *fakeMaster) stat(_ context.Context, p string) (Version, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.files[p], nil
}

// tell changes the membership and wakes who watches.
func (m *fakeMaster) tell(f func(*api.Membership)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.membership
	next := &api.Membership{
		ClusterId: old.GetClusterId(), Workers: old.GetWorkers(),
		Placement: &api.Placement{
			Epoch: old.GetPlacement().GetEpoch() + 1, WholeFileLimit: old.GetPlacement().GetWholeFileLimit(),
			Workers: old.GetPlacement().GetWorkers(),
		},
	}
	f(next)
	m.membership = next
	close(m.news)
	m.news = make(chan struct{})
}

// addFile makes a version of a file.
func (m *fakeMaster) addFile(p, tag string, length, blockSize int64, expiry time.Time) *block.Ticket {
	t := &block.Ticket{MountID: 1, Path: p[1:], Tag: tag, Length: length, BlockSize: blockSize, Expiry: expiry.Truncate(time.Millisecond).UTC()}
	t.FileID = t.Derive()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files[p] = Version{Path: p, ID: t.FileID, Size: length, Ticket: t}
	return t
}

// cluster is a master and some workers.
type cluster struct {
	master  *fakeMaster
	workers []*workertest.Worker
	stops   []func()
}

func newCluster(t testing.TB, workers int) *cluster {
	t.Helper()
	c := &cluster{master: &fakeMaster{
		files: map[string]Version{}, news: make(chan struct{}),
		membership: &api.Membership{ClusterId: "c", Placement: &api.Placement{WholeFileLimit: 1 << 40}},
	}}
	for i := range workers {
		w := &workertest.Worker{ID: block.WorkerID(fmt.Sprint("w", i)), BootID: "elsewhere"}
		c.stops = append(c.stops, w.Serve(t, "", ""))
		c.workers = append(c.workers, w)
	}
	c.announce()
	return c
}

// announce tells the clients who is there.
func (c *cluster) announce() {
	c.master.tell(func(m *api.Membership) {
		m.Workers, m.Placement.Workers = nil, nil
		for _, w := range c.workers {
			m.Workers = append(m.Workers, w.Info("live"))
			m.Placement.Workers = append(m.Placement.Workers, &api.PlacedWorker{Id: string(w.ID), Weight: 1 << 30})
		}
	})
}

// owner returns the index of the n-th owner of a block.
func (c *cluster) owner(t *block.Ticket, index uint32, n int) int {
	id := membershipOf(c.master.membership).placement.Owners(block.Key{File: t.FileID, Index: index}, t.Length, n+1)[n]
	return slices.IndexFunc(c.workers, func(w *workertest.Worker) bool { return w.ID == id })
}

// testConfig has the defaults of a client, but no share for hedges.
func testConfig() Config {
	return Config{Owners: 3, ReadTimeout: 20 * time.Second, TCPConnections: 4, UnixConnections: 2, IdleHandles: 8192}
}

// dial returns a running router that knows the workers.
func (c *cluster) dial(t testing.TB, change ...func(*Config)) *Router {
	t.Helper()
	cfg := testConfig()
	for _, f := range change {
		f(&cfg)
	}
	var running sync.WaitGroup
	background := func(f func(context.Context)) bool {
		running.Go(func() { f(t.Context()) })
		return true
	}
	r := New(cfg, Deps{Masters: c.master, Stat: c.master.stat, Background: background, Log: slog.New(slog.DiscardHandler)})
	background(r.Run)
	t.Cleanup(func() {
		running.Wait()
		r.Close()
	})
	if _, err := r.WorkerIDs(t.Context()); err != nil {
		t.Fatal(err)
	}
	return r
}

func open(t testing.TB, r *Router, p string) *Reader {
	t.Helper()
	v, err := r.deps.Stat(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	var f Reader
	f.Init(r, v)
	return &f
}

// read fills p from the first block.
func read(ctx context.Context, f *Reader, p []byte, off int64) error {
	return f.ReadPiece(ctx, time.Now().Add(90*time.Second), &Piece{Offset: off, Buf: p})
}

// check reads a range of the first block and compares it.
func check(t *testing.T, f *Reader, want []byte, off, n int64) {
	t.Helper()
	p := make([]byte, n)
	if err := read(t.Context(), f, p, off); err != nil || !bytes.Equal(p, want[off:][:n]) {
		t.Fatalf("%d bytes at %d are wrong: %v", n, off, err)
	}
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

package cacheworker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/size"
	"millrace/tier"
	"millrace/ufs"
)

// client is a connection of a master to the rig's worker.
func (r *rig) client() api.WorkerServiceClient {
	r.t.Helper()
	c, err := rpcconn.Dial(r.w.addresses.GetGrpc(), security.Transport{})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	return api.NewWorkerServiceClient(c)
}

func TestWorkerAndMasters(t *testing.T) {
	leader, follower := reporttest.NewMaster(), reporttest.NewMaster()
	follower.Follower = true
	gone := listen(t, "tcp", "127.0.0.1:0")
	gone.Close()
	leader.Mounts = &api.Mounts{Version: 1}
	leader.Placement = &api.Placement{Epoch: 4}
	r := newRig(t, rigOptions{
		noMounts: true, masters: []string{gone.Addr().String(), reporttest.Serve(t, leader), reporttest.Serve(t, follower)},
		cfg: func(c *Config) { c.KeepUnbound = size.Duration(time.Millisecond) },
	})
	must.Eventually(t, "ready", func() bool { return r.w.Ready() == nil })
	if id, err := LoadIdentity(r.data); err != nil || id.ClusterID != "C1" || id.WorkerID != r.w.ID() {
		t.Errorf("identity %+v, %v", id, err)
	}
	leader.Set(func() {
		if in := leader.LastRegister; in.GetWorkerId() != string(r.w.ID()) || in.GetCapacityBytes() != 64*mib || in.GetAddresses().GetBootId() != "boot" ||
			in.GetAddresses().GetData() != r.w.deps.Data.Addr().String() || in.GetAddresses().GetUnixSocket() == "" {
			t.Errorf("registered as %v", in)
		}
	})

	// A mount that the worker has not heard of is asked for at the first open.
	tk := r.store.put("f", "v1", 3*mib)
	if _, err := r.w.Open(t.Context(), tk); !errors.Is(err, errs.NotFound) {
		t.Errorf("a mount that does not exist: %v", err)
	}
	leader.Set(func() { leader.Mounts = testMounts(2) })
	r.mustRead(tk, tk.Geometry().Whole())

	// Both masters learn of the blocks.
	want := reporttest.BlockMap(r.tier.Blocks())
	for _, m := range []*reporttest.Master{leader, follower} {
		must.Eventually(t, "block map", func() bool { return maps.Equal(want, m.BlockMap()) })
	}
	must.Eventually(t, "counters", func() bool {
		var c *api.Counters
		leader.Set(func() { c = leader.LastBeat.GetCounters() })
		return c.GetBytesServed() == 3*mib && c.GetUfsBytesRead() == 3*mib && c.GetUfsRequests()["get"] >= 1 && c.GetPageMisses() >= 1
	})
	must.Eventually(t, "placement", func() bool {
		var p uint64
		leader.Set(func() { p = leader.LastBeat.GetPlacementEpoch() })
		return p == 4
	})

	// A mount that is removed takes its pages along, when its time is over.
	leader.Set(func() { leader.Mounts = &api.Mounts{Version: 3} })
	must.Eventually(t, "drop", func() bool { _, n := r.tier.Cached(tk.FileID); return n == 0 })
	for _, m := range []*reporttest.Master{leader, follower} {
		must.Eventually(t, "empty block map", func() bool { return len(m.BlockMap()) == 0 })
	}
	if _, err := r.w.Open(t.Context(), tk); !errors.Is(err, errs.NotFound) {
		t.Errorf("a removed mount: %v", err)
	}
}

func TestServesWithoutAMaster(t *testing.T) {
	gone := listen(t, "tcp", "127.0.0.1:0")
	gone.Close()
	r := newRig(t, rigOptions{masters: []string{gone.Addr().String()}})
	tk := r.store.put("f", "v1", mib)
	r.mustRead(tk, tk.Geometry().Whole())
	if err := r.w.Ready(); !errors.Is(err, errs.Unavailable) {
		t.Errorf("ready: %v", err)
	}
}

func TestForeignMasterIsRefused(t *testing.T) {
	m := reporttest.NewMaster()
	first := newRig(t, rigOptions{masters: []string{reporttest.Serve(t, m)}})
	must.Eventually(t, "ready", func() bool { return first.w.Ready() == nil })
	first.stop()
	other := reporttest.NewMaster()
	other.Cluster = "C2"
	r := newRig(t, rigOptions{old: first, masters: []string{reporttest.Serve(t, other)}})
	must.Eventually(t, "contact", func() bool { return other.Count(&other.Beats) > 2 })
	if r.w.Ready() == nil || other.Count(&other.Registers) != 0 || other.Count(&other.Reports) != 0 {
		t.Errorf("a master of another cluster was taken: ready %v", r.w.Ready())
	}
}

// loadItems makes a task of all blocks of the tickets, one item a block.
func loadItems(t *testing.T, tickets ...*block.Ticket) *api.LoadTask {
	t.Helper()
	task := &api.LoadTask{JobId: "J"}
	for _, tk := range tickets {
		b, err := tk.AppendBinary(nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := range max(tk.Geometry().Blocks(), 1) {
			task.Items = append(task.Items, &api.LoadItem{
				Number: uint64(len(task.Items) + 1), Ticket: b, FirstBlock: uint32(i), BlockCount: uint32(min(tk.Geometry().Blocks(), 1)),
			})
		}
	}
	return task
}

// runTask returns the results by number.
func runTask(t *testing.T, c api.WorkerServiceClient, task *api.LoadTask) map[uint64]*api.LoadResult {
	t.Helper()
	stream, err := c.RunLoadTask(t.Context(), task)
	if err != nil {
		t.Fatal(err)
	}
	results := make(map[uint64]*api.LoadResult)
	for {
		in, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return results
		}
		if err != nil {
			t.Fatal(err)
		}
		if results[in.GetNumber()] != nil {
			t.Errorf("item %d ended twice", in.GetNumber())
		}
		results[in.GetNumber()] = in
	}
}

func sum(results map[uint64]*api.LoadResult) (loaded, cached int64, failed int) {
	for _, r := range results {
		loaded += r.GetLoadedBytes()
		cached += r.GetCachedBytes()
		if r.GetErrorKind() != 0 {
			failed++
		}
	}
	return loaded, cached, failed
}

func TestLoadTask(t *testing.T) {
	r := newRig(t, rigOptions{})
	c := r.client()
	big := r.store.put("dir/big", "v1", 7*mib+99)
	tickets := []*block.Ticket{big, r.store.put("empty", "v1", 0)}
	total := big.Length
	for i := range 40 {
		tk := r.store.put(fmt.Sprintf("dir/small%d", i), "v1", 1000+int64(i))
		tickets = append(tickets, tk)
		total += tk.Length
	}
	r.mustRead(big, block.Extent{Length: 10}) // one page of it is there
	task := loadItems(t, tickets...)
	results := runTask(t, c, task)
	loaded, cached, failed := sum(results)
	if len(results) != len(task.GetItems()) || loaded != total-block.PageSize || cached != block.PageSize || failed != 0 {
		t.Errorf("%d results: %d loaded, %d cached, %d failed of %d bytes", len(results), loaded, cached, failed, total)
	}
	r.fetched(-1, total)
	loaded, cached, _ = sum(runTask(t, c, task))
	if loaded != 0 || cached != total {
		t.Errorf("again: %d loaded, %d cached", loaded, cached)
	}
	for _, tk := range tickets {
		r.mustRead(tk, tk.Geometry().Whole())
	}
	r.fetched(0, 0)

	cr, err := c.Cached(t.Context(), &api.CachedRequest{FileIds: [][]byte{big.FileID[:], make([]byte, 16)}})
	if err != nil || len(cr.GetFiles()) != 2 || cr.GetFiles()[0].GetBytes() != big.Length || len(cr.GetFiles()[0].GetBlocks()) != 8 || cr.GetFiles()[1].GetBytes() != 0 {
		t.Errorf("cached: %v, %v", cr, err)
	}
	if _, err := c.Cached(t.Context(), &api.CachedRequest{FileIds: [][]byte{{1}}}); !errors.Is(err, errs.Invalid) {
		t.Errorf("a short file ID: %v", err)
	}
	usage, err := c.CachedUsage(t.Context(), &api.CachedUsageRequest{MountId: testMount, Path: []byte("dir")})
	if err != nil || usage.GetFiles() != 41 || usage.GetBytes() != total {
		t.Errorf("usage: %v, %v", usage, err)
	}
	drop, err := c.Drop(t.Context(), &api.DropRequest{MountId: testMount, Path: []byte("dir/big")})
	if err != nil || drop.GetFiles() != 1 || drop.GetBytes() != big.Length {
		t.Errorf("drop: %v, %v", drop, err)
	}
	if _, n := r.tier.Cached(big.FileID); n != 0 {
		t.Errorf("%d bytes are left after a drop", n)
	}

	all := &api.DropRequest{} // of removed mounts: there is none yet
	if drop, err = c.Drop(t.Context(), all); err != nil || drop.GetFiles() != 0 {
		t.Errorf("drop what is not bound: %v, %v", drop, err)
	}
	if err := r.w.mounts.Apply(&api.Mounts{Version: r.w.mounts.Version() + 1}); err != nil {
		t.Fatal(err)
	}
	if drop, err = c.Drop(t.Context(), all); err != nil || drop.GetFiles() != 40 || drop.GetBytes() != total-big.Length {
		t.Errorf("drop what is not bound any more: %v, %v", drop, err)
	}
}

func TestDropAfterItsCallerHasGivenUp(t *testing.T) {
	r := newRig(t, rigOptions{})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for i, name := range []string{"a", "b"} {
		r.mustRead(r.store.put(name, "v1", 1000), block.Extent{Length: 1000})
		must.Eventually(t, "the file is cached", func() bool { files, _ := r.tier.Usage(testMount, ""); return files == i+1 })
	}
	want := func(what string, left int) {
		t.Helper()
		_, err := rpc{w: r.w}.Drop(ctx, &api.DropRequest{MountId: testMount})
		if files, _ := r.tier.UsageContext(ctx, testMount, ""); files != left {
			t.Errorf("%s: %d files are left, want %d: %v", what, files, left, err)
		}
	}
	want("a free", 2)
	must.OK(t, r.w.mounts.Apply(&api.Mounts{Version: r.w.mounts.Version() + 1}))
	want("a removed mount", 0)
}

func TestLoadTaskFailures(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 8 * size.MiB})
	good := r.store.put("good", "v1", 1000)
	gone := ticketOf("gone", "v1", 1000)
	stale := r.store.put("stale", "v2", 1000)
	stale = ticketOf(stale.Path, "v1", 1000)
	task := loadItems(t, good, gone, stale)
	task.Items = append(task.Items, &api.LoadItem{Number: 4, Ticket: []byte("?")})
	got := runTask(t, r.client(), task)
	for number, want := range map[uint64]errs.Kind{1: 0, 2: errs.NotFound, 3: errs.Stale, 4: errs.Invalid} {
		if in := got[number]; errs.Kind(in.GetErrorKind()) != want || (in.GetError() == "") != (want == 0) {
			t.Errorf("item %d: %v, want kind %v", number, in, want)
		}
	}
}

// TestLoadAndReadShareFlights reads a file while a load of it is held up.
func TestLoadAndReadShareFlights(t *testing.T) {
	r := newRig(t, rigOptions{})
	tk := r.store.put("f", "v1", mib)
	started, goOn := make(chan struct{}, 10), make(chan struct{})
	r.store.setBefore(func(context.Context, ufs.Object, block.Extent) error {
		started <- struct{}{}
		<-goOn
		return nil
	})
	results := make(chan map[uint64]*api.LoadResult, 1)
	c := r.client()
	go func() { results <- runTask(t, c, loadItems(t, tk)) }()
	<-started
	read, h := make(chan error, 1), r.open(r.conn, tk)
	go func() { read <- r.read(r.conn, tk, h, tk.Geometry().Whole()) }()
	must.Eventually(t, "the reader hurries the load's flight", func() bool {
		flights := r.w.fetcher.InFlight(tk.FileID)
		return len(flights) == 1 && flights[0].Priority == admit.Read
	})
	close(goOn)
	if err := <-read; err != nil {
		t.Error(err)
	}
	if loaded, _, _ := sum(<-results); loaded != mib {
		t.Errorf("%d bytes were loaded", loaded)
	}
	r.fetched(1, mib)
}

func TestStopEndsTasksAndReads(t *testing.T) {
	r := newRig(t, rigOptions{cfg: func(c *Config) { c.DrainTimeout = size.Duration(50 * time.Millisecond) }})
	tk := r.store.put("f", "v1", mib)
	started := make(chan struct{}, 10)
	r.store.setBefore(func(ctx context.Context, _ ufs.Object, _ block.Extent) error {
		started <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	})
	h := r.open(r.conn, tk)
	stream, err := r.client().RunLoadTask(t.Context(), loadItems(t, tk))
	if err != nil {
		t.Fatal(err)
	}
	read := make(chan error, 1)
	go func() { read <- r.read(r.conn, tk, h, tk.Geometry().Whole()) }()
	<-started
	r.stop()
	if err := <-read; err == nil {
		t.Error("a read succeeded without its bytes")
	}
	if _, err := stream.Recv(); !errors.Is(err, errs.Unavailable) {
		t.Errorf("the task's stream ended with %v", err)
	}
	if r.store.opened != r.store.closed {
		t.Errorf("%d stores were opened, %d closed", r.store.opened, r.store.closed)
	}
}

func TestReadAheadFetchesEachByteOnce(t *testing.T) {
	r := newRig(t, rigOptions{})
	const length = 30*mib + 5
	tk := r.store.put("f", "v1", length)
	h := r.open(r.conn, tk)
	var most int
	var mu sync.Mutex
	r.store.setBefore(func(context.Context, ufs.Object, block.Extent) error {
		mu.Lock()
		defer mu.Unlock()
		r.store.mu.Lock()
		defer r.store.mu.Unlock()
		most = max(most, r.store.readers+1)
		return nil
	})
	for off := int64(0); off < length; off += 128 << 10 {
		if err := r.read(r.conn, tk, h, block.Extent{Offset: off, Length: min(128<<10, length-off)}); err != nil {
			t.Fatal(err)
		}
	}
	gets := slices.Clone(r.store.gets)
	r.fetched(-1, length)
	if len(gets) > 40 {
		t.Errorf("%d requests for 31 MiB", len(gets))
	}
	for _, e := range gets {
		if e.Length > int64(DefaultConfig().FetchSize) {
			t.Errorf("one request asked for %v", e)
		}
	}
	t.Logf("%d requests, %d at a time", len(gets), most)

	// All of that was fetched for the reader. So is what cannot be kept, unlike a load.
	runTask(t, r.client(), loadItems(t, r.store.put("loaded", "v1", mib)))
	r.mustRead(tk, tk.Geometry().Whole())
	unsettled := r.store.put("unsettled", "v1", 7)
	unsettled.Unsettled = true
	r.mustRead(unsettled, unsettled.Geometry().Whole())
	if c := (member{r.w}).HeartbeatRequest().GetCounters(); c.GetUfsBytesForReads() != length+7 {
		t.Errorf("want %d bytes fetched for reads: %v", length+7, c)
	}
}

// TestStopTellsTheMasters looks at what masters know of a worker that stopped:
// that it left, and every block, also those of the last moment.
func TestStopTellsTheMasters(t *testing.T) {
	m := reporttest.NewMaster()
	m.Mounts = testMounts(2)
	down := reporttest.NewMaster() // goes away before the worker does
	r := newRig(t, rigOptions{masters: []string{reporttest.Serve(t, m), reporttest.Serve(t, down)}, cfg: func(c *Config) {
		c.ReportInterval = size.Duration(time.Minute) // nothing but a stop brings a delta
		c.DrainTimeout = size.Duration(100 * time.Millisecond)
	}})
	must.Eventually(t, "the first full reports", func() bool { return m.Count(&m.Fulls) == 1 && down.Count(&down.Fulls) == 1 })
	down.Set(func() { down.Down = true })
	tk := r.store.put("f", "v1", 3*mib)
	r.mustRead(tk, tk.Geometry().Whole())
	want := reporttest.BlockMap(r.tier.Blocks())
	if maps.Equal(want, m.BlockMap()) {
		t.Fatal("it was told before the stop")
	}
	r.stop()
	if !maps.Equal(want, m.BlockMap()) {
		t.Errorf("the master knows of %v, the worker has %v", m.BlockMap(), want)
	}
	if !m.Leaves() {
		t.Error("no heartbeat says that the worker leaves")
	}
}

// TestNoSpaceSaysWhereAndWhatToDo loads more than there is space for.
func TestNoSpaceSaysWhereAndWhatToDo(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 8 * size.MiB})
	full := r.store.put("full", "v1", 5*mib)
	r.mustRead(full, full.Geometry().Whole())
	h, err := r.tier.Acquire(tier.FileOf(full), full.Geometry().Whole())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release()
	tk := r.store.put("more", "v1", 6*mib)
	task := loadItems(t, tk)
	task.Items = task.Items[:1]
	task.Items[0].BlockCount = uint32(tk.Geometry().Blocks())
	in := runTask(t, r.client(), task)[1]
	if errs.Kind(in.GetErrorKind()) != errs.NoSpace {
		t.Fatalf("got %v", in)
	}
	for _, part := range []string{"more", r.dir, "8MiB", "free"} {
		if !strings.Contains(in.GetError(), part) {
			t.Errorf("%q does not say %q", in.GetError(), part)
		}
	}
}

// TestRestartUnderAReader stops the worker while a client reads, and starts it
// again at the same addresses. Like a client, the reader dials again and
// repeats a read that failed as one does that another attempt may serve.
func TestRestartUnderAReader(t *testing.T) {
	t.Parallel()
	first := newRig(t, rigOptions{})
	const length = 20 * mib
	tk := first.store.put("f", "v1", length)
	socket := first.w.addresses.GetUnixSocket()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var rounds atomic.Int64
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		var c *blockio.Conn
		defer func() {
			if c != nil {
				c.Close()
			}
		}()
		p := make([]byte, mib)
		attempt := func(off int64) error {
			if c == nil {
				var err error
				if c, err = blockio.Dial(ctx, "unix", socket, blockio.DefaultClientConfig()); err != nil {
					c = nil
					return err
				}
			}
			h, err := c.Open(ctx, tk)
			if err != nil {
				return err
			}
			defer c.CloseHandle(h)
			n, err := c.ReadAt(ctx, h, p, off, blockio.ReadOptions{})
			if err == nil && !bytes.Equal(p[:n], first.store.part("f", block.Extent{Offset: off, Length: mib})) {
				err = errs.E(errs.Invalid, "read", "f", errors.New("wrong bytes"))
			}
			return err
		}
		for off := int64(0); ; off = (off + mib) % length {
			for err := attempt(off); err != nil; err = attempt(off) {
				switch errs.KindOf(err) {
				case errs.Unavailable, errs.Canceled:
				default:
					ended <- err
					return
				}
				if ctx.Err() != nil {
					ended <- ctx.Err()
					return
				}
				if c != nil {
					c.Close()
					c = nil
				}
			}
			rounds.Add(1)
			select {
			case <-stop:
				ended <- nil
				return
			default:
			}
		}
	}()
	old := first
	for range 3 {
		before := rounds.Load()
		must.Eventually(t, "reads", func() bool { return rounds.Load() > before+25 })
		old.stop()
		old = newRig(t, rigOptions{old: old})
	}
	before := rounds.Load()
	must.Eventually(t, "reads after the restarts", func() bool { return rounds.Load() > before+25 })
	close(stop)
	if err := <-ended; err != nil {
		t.Errorf("a reader got %v", err)
	}
}

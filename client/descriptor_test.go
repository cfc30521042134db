package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// localWorker is a fake worker of this host that hands out descriptors.
type localWorker struct {
	*workertest.Worker

	dir    string
	asked  atomic.Int64 // for descriptors
	filled atomic.Int64 // of asked: and to fetch the file first

	mu      sync.Mutex
	refuse  error
	touches map[block.FileID]int
}

// newLocalCluster is a cluster whose one worker is on this host.
func newLocalCluster(t *testing.T) (*cluster, *localWorker) {
	t.Helper()
	return newLocalClusterWith(t, func(w *localWorker) blockio.Handler { return w })
}

// newLocalClusterWith is newLocalCluster with a handler around the worker.
func newLocalClusterWith(t *testing.T, around func(*localWorker) blockio.Handler) (*cluster, *localWorker) {
	t.Helper()
	boot := (&Config{}).hostID()
	if boot == "" {
		t.Skip("SKIPPED: this host has no boot ID")
	}
	c := &cluster{master: newFakeMaster()}
	c.master.serve(t, "127.0.0.1:0")
	w := &localWorker{Worker: &workertest.Worker{ID: "w0", BootID: boot}, dir: t.TempDir(), touches: map[block.FileID]int{}}
	w.Handler = around(w)
	c.stops = append(c.stops, w.Serve(t, "", socketPath(t)))
	c.workers = append(c.workers, w.Worker)
	c.announce()
	return c, w
}

func (w *localWorker) Open(ctx context.Context, t *block.Ticket) (blockio.File, error) {
	f, err := w.Worker.Open(ctx, t)
	if err != nil {
		return nil, err
	}
	return &localFile{f, w, t}, nil
}

func (w *localWorker) refuseWith(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refuse = err
}

func (w *localWorker) Touch(_ context.Context, touches []blockio.Touch) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, t := range touches {
		w.touches[t.FileID] += int(t.Count)
	}
	return nil
}

func (w *localWorker) touchesOf(id block.FileID) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.touches[id]
}

type localFile struct {
	blockio.File

	w *localWorker
	t *block.Ticket
}

// Descriptor hands out a file with the bytes behind a base of one page.
func (f *localFile) Descriptor(_ context.Context, o blockio.DescriptorOptions) (*os.File, int64, int64, error) {
	f.w.asked.Add(1)
	if o.Fill {
		f.w.filled.Add(1)
	}
	f.w.mu.Lock()
	defer f.w.mu.Unlock()
	if f.w.refuse != nil {
		return nil, 0, 0, f.w.refuse
	}
	const base = 4096
	name := filepath.Join(f.w.dir, f.t.FileID.String())
	// Not truncated: a descriptor that was handed out before may be in use.
	out, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, 0, 0, err
	}
	_, err = out.WriteAt(workertest.BytesOf(f.t), base)
	if err := errors.Join(err, out.Close()); err != nil {
		return nil, 0, 0, err
	}
	fd, err := os.Open(name)
	return fd, base, f.t.Length, err
}

// A descriptor has the file's bytes, is shared by all opens of a version, and
// outlives the worker.
func TestDescriptor(t *testing.T) {
	cl, w := newLocalCluster(t)
	tk := cl.master.addFile("/a", "1", 100_000, block.DefaultBlockSize, time.Time{})
	c := cl.dial(t)
	f, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	d, err := f.Descriptor(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	again, err := f.Descriptor(t.Context())
	if err != nil || again.File != d.File || w.asked.Load() != 1 {
		t.Fatalf("%v; the worker was asked %d times", err, w.asked.Load())
	}
	if err := errors.Join(again.Close(), again.Close()); err != nil {
		t.Fatal(err)
	}
	cl.stops[0]()
	got := make([]byte, d.Length)
	if _, err := d.File.ReadAt(got, d.Base); err != nil || !bytes.Equal(got, workertest.BytesOf(tk)) {
		t.Fatalf("wrong bytes, %v", err)
	}
	// Opens of a version whose descriptor is there read it without the worker.
	other, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	check(t, other, workertest.BytesOf(tk), 10, 99_000)
	check(t, other, workertest.BytesOf(tk), 99_000, 5000)
	if n := c.local.BytesRead(); n != 100_000 {
		t.Errorf("%d bytes are counted as served, want 100000", n)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

// A file that was read through the worker goes on without it when somebody has
// a descriptor of it.
func TestReadOutlivesWorker(t *testing.T) {
	cl, w := newLocalCluster(t)
	tk := cl.master.addFile("/a", "1", 100_000, block.DefaultBlockSize, time.Time{})
	c := cl.dial(t)
	f, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	check(t, f, workertest.BytesOf(tk), 0, 100_000)
	if w.Reads.Load() == 0 {
		t.Fatal("it was not read through the worker")
	}
	d, err := f.Descriptor(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	cl.stops[0]()
	check(t, f, workertest.BytesOf(tk), 0, 100_000)
}

// A refusal is remembered for a moment; the worker goes on to serve reads.
func TestDescriptorRefused(t *testing.T) {
	for _, kind := range []errs.Kind{errs.NotCached, errs.Unsupported} {
		t.Run(kind.String(), func(t *testing.T) {
			cl, w := newLocalCluster(t)
			tk := cl.master.addFile("/a", "1", 100_000, block.DefaultBlockSize, time.Time{})
			w.refuseWith(kind)
			c := cl.dial(t)
			f, err := c.Open(t.Context(), "/a")
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			for range 3 {
				if _, err := f.Descriptor(t.Context()); !errors.Is(err, kind) {
					t.Fatalf("error %v, want %v", err, kind)
				}
			}
			if n := w.asked.Load(); n != 1 {
				t.Errorf("the worker was asked %d times", n)
			}
			check(t, f, workertest.BytesOf(tk), 0, 100_000)
		})
	}
}

// ask opens a new file and asks for its descriptor.
func (c *cluster) ask(t *testing.T, sdk *Client, p string, ask func(*File, context.Context) (*Descriptor, error)) *block.Ticket {
	t.Helper()
	tk := c.master.addFile(p, "1", 1000, block.DefaultBlockSize, time.Time{})
	f, err := sdk.Open(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	d, err := ask(f, t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
	return tk
}

// A worker is asked to fetch a file for its descriptor by who says so.
func TestFillDescriptor(t *testing.T) {
	cl, w := newLocalCluster(t)
	c := cl.dial(t)
	cl.ask(t, c, "/f0", (*File).Descriptor)
	if n := w.filled.Load(); n != 0 {
		t.Errorf("%d files were to be fetched", n)
	}
	cl.ask(t, c, "/f1", (*File).FillDescriptor)
	if n := w.filled.Load(); n != 1 {
		t.Errorf("%d files were to be fetched, want 1", n)
	}
}

// Reads go on through the worker where descriptors are switched off, and where
// one fails.
func TestReadWithoutDescriptor(t *testing.T) {
	cl, w := newLocalCluster(t)
	tk := cl.master.addFile("/a", "1", 100_000, block.DefaultBlockSize, time.Time{})
	off := cl.dial(t, func(cfg *Config) { cfg.ShortCircuit = false })
	f, err := off.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Descriptor(t.Context()); !errors.Is(err, errs.Unsupported) {
		t.Fatal(err)
	}
	for range 3 {
		check(t, f, workertest.BytesOf(tk), 0, 50_000)
	}
	if n := w.asked.Load(); n != 0 {
		t.Errorf("the worker was asked %d times", n)
	}

	c := cl.dial(t)
	g, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	d, err := g.Descriptor(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	h, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	if err := os.Truncate(filepath.Join(w.dir, tk.FileID.String()), 5000); err != nil {
		t.Fatal(err)
	}
	check(t, h, workertest.BytesOf(tk), 90_000, 10_000)
	if h.local.HasDescriptor() || isKept(c, tk.FileID) {
		t.Error("a descriptor that does not give its bytes is still used")
	}
}

// A file that is read piece by piece gets its descriptor beside the reads, as
// soon as the worker has all of it.
func TestReadFindsDescriptor(t *testing.T) {
	cl, w := newLocalCluster(t)
	tk := cl.master.addFile("/a", "1", 100_000, block.DefaultBlockSize, time.Time{})
	c := cl.dial(t)
	f, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for !f.local.HasDescriptor() {
		check(t, f, workertest.BytesOf(tk), 20_000, 30_000)
	}
	reads := w.Reads.Load()
	check(t, f, workertest.BytesOf(tk), 0, 100_000)
	if w.Reads.Load() != reads || w.asked.Load() != 1 {
		t.Errorf("%d reads of %d came to the worker, it was asked %d times", w.Reads.Load()-reads, reads, w.asked.Load())
	}
	p := make([]byte, 4096)
	if n := testing.AllocsPerRun(100, func() {
		if _, err := f.ReadAtContext(t.Context(), p, 8192); err != nil {
			t.Error(err)
		}
	}); n != 0 {
		t.Errorf("a read of a descriptor costs %v allocations", n)
	}
}

// A process that may have few files open keeps none of them for descriptors.
func TestDescriptorsByLimit(t *testing.T) {
	for limit, want := range map[uint64]int{100: 0, 512: 0, 1024: 128, 4096: 896, 1 << 20: MostDescriptors, 1<<64 - 1: MostDescriptors} {
		if n := ShareOfFiles(limit, 2); n != want {
			t.Errorf("of %d open files %d are for descriptors, want %d", limit, n, want)
		}
	}
}

// Descriptors that were prepared are there when the files are opened; nothing
// counts as used before, and their bounds are the same.
func TestPrepareDescriptors(t *testing.T) {
	cl, w := newLocalCluster(t)
	c := cl.dial(t, func(cfg *Config) { cfg.Descriptors = 20 })
	var entries []*Entry
	var ids []block.FileID
	for i := range 30 {
		p := fmt.Sprintf("/f%02d", i)
		ids = append(ids, cl.master.addFile(p, "1", 1000, block.DefaultBlockSize, time.Time{}).FileID)
		e, err := c.Stat(t.Context(), p, StatOptions{WithTicket: true})
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, e)
	}
	// idle returns how many are kept, when nothing is asked any more.
	idle := func(asked int64) int {
		t.Helper()
		if awaitBackground(t, c); w.asked.Load() < asked {
			t.Fatal("the worker is not asked")
		}
		return 20 - c.local.Free()
	}
	c.PrepareDescriptors(entries[:10])
	if n := idle(10); n != 10 {
		t.Errorf("%d descriptors are there, want 10", n)
	}
	for i, e := range entries[:10] {
		f, err := c.OpenEntry(t.Context(), e)
		if err != nil {
			t.Fatal(err)
		}
		d, err := f.Descriptor(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !d.IsFresh() || w.touchesOf(ids[i]) > 1 {
			t.Errorf("fresh: %v", d.IsFresh())
		}
		again, err := f.Descriptor(t.Context())
		if err != nil || again.IsFresh() {
			t.Error("what is used is fresh, ", err)
		}
		if err := errors.Join(d.Close(), again.Close(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if n, filled := w.asked.Load(), w.filled.Load(); n != 10 || filled != 0 {
		t.Errorf("the worker was asked %d times for 10 files that it has, to fetch %d", n, filled)
	}
	c.PrepareDescriptors(entries) // those that are there are not asked for
	if n := idle(30); n != 20 {
		t.Errorf("%d descriptors are there, want the bound", n)
	}
	if n := w.asked.Load(); n != 30 {
		t.Errorf("the worker was asked %d times for 30 files", n)
	}
	for _, id := range ids[10:] {
		if w.touchesOf(id) != 0 {
			t.Error("a file that nobody used counts as used")
		}
	}
	w.refuseWith(errs.NotCached)
	c.PrepareDescriptors([]*Entry{{Path: "/d", Dir: true}, {Path: "/e"}})
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	c.PrepareDescriptors(entries)
	if n := 20 - c.local.Free(); n != 0 {
		t.Errorf("%d descriptors are left", n)
	}
}

// PrepareDescriptors has files fetched, and PrepareCached does not. Nor does it close another
// descriptor to make room.
func TestPrepareCached(t *testing.T) {
	cl, w := newLocalCluster(t)
	c := cl.dial(t, func(cfg *Config) { cfg.Descriptors = 20 })
	var entries []*Entry
	for i := range 30 {
		p := fmt.Sprintf("/f%02d", i)
		cl.master.addFile(p, "1", 1000, block.DefaultBlockSize, time.Time{})
		e, err := c.Stat(t.Context(), p, StatOptions{WithTicket: true})
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, e)
	}
	over := func(asked int64) {
		t.Helper()
		if awaitBackground(t, c); w.asked.Load() != asked {
			t.Fatalf("the worker was asked %d times, want %d", w.asked.Load(), asked)
		}
	}
	w.refuseWith(errs.NotCached)
	c.PrepareCached(entries[:5])
	over(5)
	if n := w.filled.Load(); n != 0 {
		t.Errorf("%d files were to be fetched that may never be opened", n)
	}
	c.PrepareDescriptors(entries[:5])
	over(15) // together, and then one by one
	if n := w.filled.Load(); n != 5 {
		t.Errorf("%d files were to be fetched, want 5", n)
	}
	w.refuseWith(nil)
	c.PrepareCached(entries[:15])
	over(30)
	c.PrepareCached(entries[15:])
	over(35)
	c.PrepareCached(entries[20:])
	over(35)
	for _, e := range entries[:20] {
		if !isKept(c, e.FileID) {
			t.Errorf("the descriptor of %s was closed for one that nobody wants yet", e.Path)
		}
	}
}

// Unused descriptors must not keep a worker from evicting for files that are fetched ahead.
func TestPrefetchClosesOldDescriptors(t *testing.T) {
	cl, w := newLocalCluster(t)
	cl.master.tell(func(m *api.Membership) { m.Placement.Workers[0].Weight = 8000 })
	c := cl.dial(t)
	var ids []block.FileID
	for i := range 8 {
		ids = append(ids, cl.master.addFile(fmt.Sprint("/", i), "1", 1000, block.DefaultBlockSize, time.Time{}).FileID)
		e, err := c.Stat(t.Context(), fmt.Sprint("/", i), StatOptions{WithTicket: true})
		must.OK(t, err)
		if i == 7 {
			w.refuseWith(errs.NotCached)
		}
		c.PrepareDescriptors([]*Entry{e})
		awaitBackground(t, c)
	}
	if c.local.Has(ids[4]) || !c.local.Has(ids[6]) {
		t.Error("want the newest descriptors kept, for a quarter of the cache")
	}
}

// Only the first owner of a file fetches it for its descriptor: another one of
// this host hands out what it has.
func TestFillDescriptorOfOwner(t *testing.T) {
	cl, w := newLocalCluster(t)
	far := &workertest.Worker{ID: "far"}
	cl.stops = append(cl.stops, far.Serve(t, "127.0.0.1:0", ""))
	cl.workers = append(cl.workers, far)
	cl.announce()
	c := cl.dial(t)
	const files = 20
	var owned int64
	for i := range files {
		tk := cl.ask(t, c, fmt.Sprintf("/f%d", i), (*File).FillDescriptor)
		if cl.owner(tk, 0, 0) == 0 {
			owned++
		}
	}
	if w.asked.Load() != files || w.filled.Load() != owned || owned == 0 || owned == files {
		t.Errorf("%d questions, %d of them to fetch it, for %d files of which it owns %d", w.asked.Load(), w.filled.Load(), files, owned)
	}
}

// That a prepared file did not come in time is no reason not to ask for it when
// it is opened.
func TestPreparedInVain(t *testing.T) {
	cl, w := newLocalCluster(t)
	c := cl.dial(t)
	cl.master.addFile("/a", "1", 1000, block.DefaultBlockSize, time.Time{})
	f, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	w.refuseWith(errs.NotCached)
	c.PrepareDescriptors([]*Entry{f.Entry()})
	if awaitBackground(t, c); w.filled.Load() != 1 {
		t.Fatalf("the worker was asked %d times to fetch it, want once", w.filled.Load())
	}
	w.refuseWith(nil)
	d, err := f.Descriptor(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

// isKept reports whether the client has the descriptor of a file.
func isKept(c *Client, id block.FileID) bool {
	h, ok := c.local.Lookup(id)
	return ok && h.Release() == nil
}

// awaitBackground waits until the client has no background work.
func awaitBackground(t *testing.T, c *Client) {
	t.Helper()
	must.Eventually(t, "the end of the background work", func() bool { return len(c.tasks.slots)+len(c.tasks.ahead) == 0 })
}

package shortcircuit

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// fakeWorker is the one worker "w0" of this host, in memory.
type fakeWorker struct {
	t       *testing.T
	asked   atomic.Int64 // for descriptors
	handing sync.Mutex   // held while it hands one out; guards touches
	refuse  error
	touches map[block.FileID]int
	answer  blockio.Recalls
	since   uint64 // of the last poll
}

// newCache returns a cache that does not run, and does its background work at once.
func newCache(t *testing.T, limit int) (*Cache, *fakeWorker) {
	t.Helper()
	w := &fakeWorker{t: t, touches: map[block.FileID]int{}}
	atOnce := func(f func(context.Context)) bool { f(t.Context()); return true }
	c := New(limit, Deps{Workers: w, Background: atOnce, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(c.Close)
	return c, w
}

func (w *fakeWorker) Descriptors(context.Context, block.WorkerID, []*block.Ticket, blockio.Priority) ([]blockio.Passed, bool) {
	return nil, false
}

func (w *fakeWorker) Touch(_ context.Context, _ block.WorkerID, touches []blockio.Touch) error {
	w.handing.Lock()
	defer w.handing.Unlock()
	for _, t := range touches {
		w.touches[t.FileID] += int(t.Count)
	}
	return nil
}

func (w *fakeWorker) Recalls(_ context.Context, _ block.WorkerID, since uint64) (blockio.Recalls, error) {
	w.since = since
	return w.answer, nil
}

// say has the cache poll, and answers with v.
func (w *fakeWorker) say(c *Cache, v blockio.Recalls) {
	w.answer = v
	c.pollRecalls(w.t.Context())
}

// testFile is an open file together with its Remote.
type testFile struct {
	File

	w    *fakeWorker
	id   block.FileID
	size int64

	notLocal error
}

func (w *fakeWorker) file(c *Cache, size int64, name string) *testFile {
	f := &testFile{w: w, size: size}
	copy(f.id[:], name)
	f.Init(c, f)
	w.t.Cleanup(f.Close)
	return f
}

func (f *testFile) ID() block.FileID                                   { return f.id }
func (f *testFile) Size() int64                                        { return f.size }
func (f *testFile) Ticket() *block.Ticket                              { return nil }
func (f *testFile) NotLocal() error                                    { return f.notLocal }
func (f *testFile) ServedBy() block.WorkerID                           { return "w0" }
func (f *testFile) LocalOwner(context.Context) (block.WorkerID, error) { return "w0", nil }

func (f *testFile) Descriptor(context.Context, time.Time, blockio.DescriptorOptions) (block.WorkerID, blockio.Passed) {
	f.w.asked.Add(1)
	f.w.handing.Lock()
	defer f.w.handing.Unlock()
	if f.w.refuse != nil {
		return "w0", blockio.Passed{Err: f.w.refuse}
	}
	file, err := os.Open(os.DevNull)
	return "w0", blockio.Passed{File: file, Err: err}
}

func (f *testFile) PartialDescriptor(context.Context, block.WorkerID) (file *os.File, base int64, mark uint64, err error) {
	file, err = os.Open(os.DevNull)
	return file, 0, 1, err
}

// take returns the descriptor.
func (f *testFile) take() Handle {
	f.w.t.Helper()
	h, err := f.Get(f.w.t.Context(), blockio.DescriptorOptions{})
	if err != nil {
		f.w.t.Fatal(err)
	}
	return h
}

// use takes the descriptor and gives it back.
func (f *testFile) use() Handle {
	f.w.t.Helper()
	h := f.take()
	if err := h.Release(); err != nil {
		f.w.t.Fatal(err)
	}
	return h
}

func isOpen(h Handle) bool { return fileIsOpen(h.shared.file) }

func fileIsOpen(f *os.File) bool {
	_, err := f.Stat()
	return !errors.Is(err, os.ErrClosed)
}

// A worker hears how often its files were used through descriptors, and once a minute of
// those that stay in use.
func TestDescriptorTouches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, w := newCache(t, 100)
		w.answer.Idle = blockio.AnyTime
		f := w.file(c, 1000, "/a")
		open := []Handle{f.take(), f.take(), f.take()}
		go c.Run(t.Context())
		after := func(d time.Duration, want int) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			w.handing.Lock()
			defer w.handing.Unlock()
			if w.touches[f.id] != want {
				t.Errorf("%d uses were reported, want %d", w.touches[f.id], want)
			}
		}
		after(pollEvery, 3)
		after(heldEvery, 4)
		for _, h := range open {
			if err := h.Release(); err != nil {
				t.Fatal(err)
			}
		}
		after(heldEvery, 4)
	})
}

// The descriptors are bounded, and unused ones are closed after a while.
func TestDescriptorsAreBounded(t *testing.T) {
	c, w := newCache(t, 2)
	a, b := w.file(c, 1000, "/a").take(), w.file(c, 1000, "/b").take()
	if _, err := w.file(c, 1000, "/c").Get(t.Context(), blockio.DescriptorOptions{}); !errors.Is(err, errs.Unsupported) {
		t.Fatalf("a third one: %v", err)
	}
	if err := a.Release(); err != nil {
		t.Fatal(err)
	}
	d := w.file(c, 1000, "/d").take() // in the place of a
	if isOpen(a) {
		t.Error("the unused one was left open")
	}
	if err := errors.Join(b.Release(), d.Release()); err != nil {
		t.Fatal(err)
	}
	if c.closeIdle(time.Now().Add(descriptorIdle / 2)); len(c.files) != 2 {
		t.Errorf("%d are kept, want 2", len(c.files))
	}
	if c.closeIdle(time.Now().Add(2 * descriptorIdle)); len(c.files) != 0 || isOpen(d) {
		t.Errorf("%d idle ones are kept; open: %v", len(c.files), isOpen(d))
	}
}

// An old descriptor is not given to a new reader: the worker may no longer hand it out.
func TestDescriptorIsAskedForAnew(t *testing.T) {
	c, w := newCache(t, 100)
	f := w.file(c, 1000, "/a")
	f.use()
	if f.use(); w.asked.Load() != 1 {
		t.Fatalf("the worker was asked %d times", w.asked.Load())
	}
	c.files[f.id].came = time.Now().Add(-descriptorKept)
	w.refuse = errs.Unsupported
	if _, err := f.Get(t.Context(), blockio.DescriptorOptions{}); !errors.Is(err, errs.Unsupported) || w.asked.Load() != 2 {
		t.Errorf("%v; the worker was asked %d times", err, w.asked.Load())
	}
}

// partialOf returns a file that the worker is still filling, after its first read.
func partialOf(c *Cache, w *fakeWorker, name string) *testFile {
	w.refuse = errs.NotCached
	f := w.file(c, 2*smallFile, name)
	f.AfterRemoteRead(MinLend)
	return f
}

// Partial descriptors count against the limit too.
func TestLocalFilesAreBounded(t *testing.T) {
	c, w := newCache(t, 1)
	first := partialOf(c, w, "/a")
	if first.partial.Load() == nil {
		t.Fatal("the first one has no descriptor")
	}
	began := c.now()
	f := partialOf(c, w, "/b")
	if again := time.Duration(f.askPartial.Load() - began); again < askAgainLate || f.partial.Load() != nil {
		t.Errorf("there is one more than may be, or it is asked for again after %v", again)
	}
	first.Close()
	f.askPartial.Store(0)
	if f.AfterRemoteRead(MinLend); f.partial.Load() == nil {
		t.Error("the place was not given back")
	}
}

// A request in flight may hold the last place only for a moment, so a partial descriptor is
// asked for again soon.
func TestPlaceOfAQuestion(t *testing.T) {
	c, w := newCache(t, 1)
	requests := c.reserveAll([]Remote{w.file(c, 1000, "/a")})
	if len(requests) != 1 {
		t.Fatal("there is no place for a request")
	}
	var d, more Partial
	if ok, soon := c.addPartial(&d, nil); ok || !soon {
		t.Errorf("beside a request: %v, soon: %v", ok, soon)
	}
	c.prepared(requests[0].shared, errs.NotCached, true)
	if ok, _ := c.addPartial(&d, nil); !ok {
		t.Error("the request has ended, and there is no place")
	}
	if ok, soon := c.addPartial(&more, nil); ok || soon {
		t.Errorf("beside a partial descriptor: %v, soon: %v", ok, soon)
	}
}

// A File gives an idle partial descriptor back, and gets it again when it reads on.
func TestIdleLocalFileIsGivenBack(t *testing.T) {
	c, w := newCache(t, 100)
	f := partialOf(c, w, "/a")
	d := f.Partial(MinLend)
	idleAt := d.used.Load() + int64(descriptorIdle)
	if c.dropIdlePartials(idleAt - 1); f.partial.Load() == nil {
		t.Error("it is given back too early")
	}
	if c.dropIdlePartials(idleAt); f.partial.Load() != nil || !fileIsOpen(d.file) {
		t.Error("it is not given back, or a read that uses it has lost it")
	}
	if err := d.Close(); err != nil || fileIsOpen(d.file) {
		t.Fatalf("it is not closed after its last read: %v", err)
	}
	f.askPartial.Store(0)
	if f.AfterRemoteRead(MinLend); f.partial.Load() == nil {
		t.Error("it is not asked for again")
	}
}

func TestNobodyIsAskedForWhatIsNotLocal(t *testing.T) {
	c, w := newCache(t, 1)
	f := w.file(c, 100, "x")
	f.notLocal = errs.Unsupported
	if _, err := f.Get(t.Context(), blockio.DescriptorOptions{}); !errors.Is(err, f.notLocal) || w.asked.Load() != 0 {
		t.Fatalf("%v after %d requests", err, w.asked.Load())
	}
	f.notLocal = nil // a worker has started
	h, err := f.Get(t.Context(), blockio.DescriptorOptions{})
	if err != nil {
		t.Fatal(err)
	}
	f.Use(h)
}

package readahead

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
)

// These tests run the windows of readers and loads against a model of an object store, in
// virtual time.

const gbit = 1e9 / 8

// simWorker is a worker with the default limits and a link of its own to the store.
type simWorker struct {
	link     float64 // bytes per second, shared by the transfers
	slowDown int     // the store answers 503 beyond so many requests; 0 for never
	index    int64   // it owns every workers-th block from this one on
	workers  int64

	sem   *admit.Semaphore
	share admit.Share
	file  *File
	wg    sync.WaitGroup

	mu                         sync.Mutex
	rng                        *rand.Rand
	requests, sending          int
	peak, succeeded, throttled int
	bytes                      int64
	pages                      map[int64]*simFetch
}

type simFetch struct {
	priority *admit.SharedPriority
	done     chan struct{}
}

func newSimWorker(link float64) *simWorker {
	return &simWorker{
		link: link, workers: 1, sem: admit.NewSemaphore(2*gib, 512), file: open(2*gib, 1<<40),
		rng: rand.New(rand.NewPCG(1, 2)), pages: map[int64]*simFetch{},
	}
}

func (w *simWorker) with(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// start runs f in a goroutine, and returns once that is blocked. So requests get their random
// numbers and their turns in one order, and a run can be repeated.
func (w *simWorker) start(f func()) {
	w.wg.Go(f)
	time.Sleep(time.Nanosecond)
}

// get is one GET: 20 ms and a random 10 more on average to the first byte, then 85 MB/s at most.
func (w *simWorker) get(ctx context.Context, n int64, p *admit.SharedPriority) {
	var latency time.Duration
	w.with(func() { latency = 20*time.Millisecond + time.Duration(w.rng.ExpFloat64()*float64(10*time.Millisecond)) })
	permit, err := w.sem.Acquire(ctx, &w.share, n, p)
	if err != nil {
		return
	}
	defer permit.Release()
	var pause time.Duration
	for refused := true; refused; time.Sleep(pause) {
		w.with(func() {
			pause = latency
			if refused = w.slowDown > 0 && w.requests >= w.slowDown; refused {
				w.throttled++
				w.share.Window.Throttled()
				pause += 400 * time.Millisecond
				return
			}
			w.requests++
			w.peak = max(w.peak, w.requests)
		})
	}
	w.with(func() { w.sending++ })
	for left := n; left > 0; left -= mib {
		w.with(func() {
			pause = time.Duration(float64(min(left, mib)) / min(85e6, w.link/float64(w.sending)) * float64(time.Second))
		})
		time.Sleep(pause)
	}
	w.with(func() {
		w.requests, w.sending, w.succeeded, w.bytes = w.requests-1, w.sending-1, w.succeeded+1, w.bytes+n
	})
	permit.Succeeded()
}

func (w *simWorker) Window() (int, float64) { return w.share.Window.Size(), 1 / float64(w.workers) }

func (w *simWorker) owns(off int64) bool { return off/block.DefaultBlockSize%w.workers == w.index }

func (*simWorker) Has(block.Extent) bool { return false }

func (w *simWorker) NextOwned(off int64) int64 {
	for !w.owns(off) {
		off += block.DefaultBlockSize
	}
	return off
}

// fetch starts to get the worker's own part of e, in whole MiB.
func (w *simWorker) fetch(ctx context.Context, e block.Extent, size int64, p admit.Priority) {
	for off := e.Offset; off < e.End(); {
		f, n := &simFetch{admit.NewSharedPriority(p), make(chan struct{})}, int64(0)
		for ; n < size && off+n < e.End() && w.owns(off+n) && w.pages[(off+n)/mib] == nil; n += mib {
			w.pages[(off+n)/mib] = f
		}
		if off += max(n, mib); n > 0 {
			w.start(func() { w.get(ctx, n, f.priority); close(f.done) })
		}
	}
}

// read reads the file in order, as fast as it arrives, until ctx ends.
func read(ctx context.Context, workers ...*simWorker) {
	for off := int64(0); ctx.Err() == nil; off += mib {
		w, e := workers[off/block.DefaultBlockSize%int64(len(workers))], block.Extent{Offset: off, Length: mib}
		w.fetch(ctx, e, mib, admit.Read)
		f, found := w.pages[off/mib], InFlight
		select {
		case <-f.done:
			found = Hit
		default:
		}
		plan := w.file.Note(e, found, w)
		w.fetch(ctx, plan.Extent, plan.RequestSize, admit.ReadAhead)
		f.priority.Raise(admit.Read)
		<-f.done
	}
}

// load keeps so many requests in flight or waiting, until ctx ends.
func (w *simWorker) load(ctx context.Context, requests int) {
	for range requests {
		w.start(func() {
			for ctx.Err() == nil {
				w.get(ctx, 4*mib, admit.NewSharedPriority(admit.Load))
			}
		})
	}
}

// simulate starts work, and returns the bytes per second of all workers in a period after a
// warm-up of the same length. Their counters are those of that period.
func simulate(t *testing.T, period time.Duration, work func(context.Context), workers ...*simWorker) (rate float64) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { work(ctx) })
	time.Sleep(period)
	for _, w := range workers {
		w.with(func() { w.bytes, w.peak, w.succeeded, w.throttled = 0, 0, 0, 0 })
	}
	time.Sleep(period)
	for _, w := range workers {
		w.with(func() { rate += float64(w.bytes) / period.Seconds() })
	}
	cancel()
	wg.Wait()
	for _, w := range workers {
		w.wg.Wait()
		t.Logf("%.1f of %.1f Gbit/s, %d requests at once, %d done, %d throttled",
			rate/gbit/float64(len(workers)), w.link/gbit, w.peak, w.succeeded, w.throttled)
	}
	return rate
}

func TestSimulatedLinkIsFilled(t *testing.T) {
	for name, c := range map[string]struct {
		link   float64
		period time.Duration
		most   int // concurrent requests
	}{
		"100 Mbit": {0.1 * gbit, time.Minute, 40},
		"10 Gbit":  {10 * gbit, 2 * time.Second, 80},
		"100 Gbit": {100 * gbit, 2 * time.Second, 384},
	} {
		for _, who := range []string{"reader", "load"} {
			t.Run(name+"/"+who, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newSimWorker(c.link)
					work := func(ctx context.Context) { read(ctx, w) }
					if who == "load" {
						work = func(ctx context.Context) { w.load(ctx, c.most+10) }
					}
					if rate := simulate(t, c.period, work, w); rate < 0.9*c.link || w.peak > c.most {
						t.Errorf("%.2f of the link with %d requests, want 0.9 with at most %d", rate/c.link, w.peak, c.most)
					}
				})
			})
		}
	}
}

func TestSimulatedReaderUsesAllWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var workers []*simWorker
		for i := range int64(4) {
			w := newSimWorker(5 * gbit)
			w.index, w.workers = i, 4
			workers = append(workers, w)
		}
		rate := simulate(t, 3*time.Second, func(ctx context.Context) { read(ctx, workers...) }, workers...)
		if rate < 0.8*20*gbit {
			t.Errorf("%.1f Gbit/s over four links of 5", rate/gbit)
		}
	})
}

func TestSimulatedSlowDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimWorker(25 * gbit)
		w.slowDown = 10
		simulate(t, 10*time.Second, func(ctx context.Context) { w.load(ctx, 64) }, w)
		if possible := 10 * 10_000 / 80; w.throttled > w.succeeded/20 || w.succeeded < possible/2 {
			t.Errorf("%d requests of %d possible succeeded, and %d were throttled", w.succeeded, possible, w.throttled)
		}
		w.slowDown = 0
		if rate := simulate(t, 3*time.Second, func(ctx context.Context) { w.load(ctx, 64) }, w); rate < 0.8*w.link {
			t.Errorf("%.1f Gbit/s when it is over", rate/gbit)
		}
	})
}

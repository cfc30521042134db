package simulation

import (
	"cmp"
	"flag"
	"path"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

var (
	onlySeed  = flag.Uint64("seed", 0, "repeat the history of this seed")
	histories = flag.Int("histories", 0, "how many to run, in place of the suite's number")
)

func TestHistories(t *testing.T) {
	simulate(t, testmode.Bulk(t, 12, 600), scale{workers: []int{2, 3, 3, 4, 4, 5, 7}})
}

func TestHundredWorkers(t *testing.T) {
	simulate(t, testmode.Bulk(t, 1, 5), scale{workers: []int{100}})
}

func TestFullSegments(t *testing.T) {
	testmode.Long(t)
	simulate(t, 1, scale{workers: []int{4}, large: true})
}

// scale is how large the histories of a test are.
type scale struct {
	workers []int  // one of these
	large   bool   // the first file fills several segments
	encodes bool   // segments are encoded within seconds
	shape   *shape // in place of a drawn one; may be nil
}

// simulate runs so many histories on all processors, up to the first that fails.
func simulate(t *testing.T, count int, s scale) {
	t.Helper()
	if !s.large {
		defer debug.SetGCPercent(debug.SetGCPercent(400))         // the heap is small, and most of it is garbage
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(2 << 30)) // the pools of ended worlds count as live for two cycles
	}
	empty := emptyFile(t)
	count = cmp.Or(*histories, count)
	first, began := testmode.Seed(t)*1_000_000, time.Now()
	var next, commits, orphans atomic.Int64
	var runners sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), count) {
		runners.Go(func() {
			t.Run("runner", func(t *testing.T) {
				for i := next.Add(1); i <= int64(count); i = next.Add(1) {
					seed := cmp.Or(*onlySeed, first+uint64(i))
					var w *world
					synctest.Test(t, func(*testing.T) {
						w = newWorld(seed, s, empty)
						defer w.close()
						if w.live() > 0 {
							orphans.Add(1)
						}
					})
					if commits.Add(int64(len(w.raft.drafts))); w.failed() {
						next.Store(int64(count))
						t.Fatalf("\n%sseed %d fails %s\nrepeat it: go test ./test/simulation -run %s -seed %[2]d -histories 500",
							w.history(), seed, w.failure, path.Dir(t.Name()))
					}
				}
			})
		})
	}
	if runners.Wait(); t.Failed() {
		return
	}
	t.Logf("%d histories, %.0f a minute, with %d commits; %d have left orphans", count, float64(count)/time.Since(began).Minutes(), commits.Load(), orphans.Load())
	if orphans.Load() > int64(2+count/200) {
		t.Error("orphans are not rare")
	}
}

// emptyFile returns a state file for trees that stay in their overlay.
func emptyFile(t *testing.T) *bbolt.Tx {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bbolt.Options{NoSync: true})
	must.OK(t, err)
	empty, err := db.Begin(false)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, cmp.Or(empty.Rollback(), db.Close())) })
	return empty
}

// live is the course of a history. It returns the number of orphans.
func (w *world) live() (orphans int) {
	if w.large {
		w.writeLarge()
	}
	if w.Storm {
		stop := w.work()
		w.pass(upTo(w.rand, 8*time.Second))
		w.storm()
		stop()
		w.settle(w.whole)
	}
	if w.flipped {
		w.skipWeek()
		w.settle(w.whole)
	}
	if w.Death && !w.failed() {
		w.death()
		w.settle(w.whole)
	}
	w.readAndRemove()
	w.pass(time.Second)
	w.settle(w.empty)
	return w.orphans()
}

// close ends all processes. synctest fails if a goroutine stays.
func (w *world) close() {
	for _, k := range w.workers {
		w.kill(k, false)
	}
	w.change(w.term.end)
	w.running.Wait()
}

package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"millrace/durable/segment"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

const (
	smallDisk = 24 << 20 // its capacity
	fileSize  = 512 << 10
	files     = 32
)

// withSmallDisks runs a cluster without faults that has files, each in a segment of its own.
func withSmallDisks(t *testing.T, calm shape, next func(*world)) {
	t.Helper()
	empty, seed := emptyFile(t), testmode.Seed(t)
	calm.Domains, calm.Latency, calm.Fsync = calm.Workers, time.Millisecond, time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(seed, scale{workers: []int{calm.Workers}, shape: &calm}, empty)
		defer w.close()
		w.shrinkDisks()
		w.pass(2 * time.Second)
		for i := range files {
			d, on := &draft{name: fmt.Sprint("f", i), size: fileSize, writes: []write{{0, make([]byte, fileSize)}}}, w.workers[0].run
			_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(d.writes[0].data)
			batch := on.node.NewBatch(volume)
			must.OK(t, batch.Write(t.Context(), 0, 0, d.writes[0].data))
			must.OK(t, user{run: on}.commit(t.Context(), d, batch))
			batch.Release()
		}
		w.settle(w.whole)
		next(w)
		w.readAndRemove()
		if w.pass(time.Second); w.failed() {
			t.Fatalf("\n%s%s", w.history(), w.failure)
		}
	})
}

func (w *world) shrinkDisks() {
	w.change(func() {
		for _, k := range w.workers {
			k.ailments.ballast = diskSize - reserve - smallDisk
		}
	})
}

func (w *world) addSmallWorker(domain string) *worker {
	w.addWorker(domain)
	w.shrinkDisks()
	return w.workers[len(w.workers)-1]
}

// stored returns the size of the files on a worker's disk.
func (w *world) stored(k *worker) (bytes int64) {
	for _, id := range w.onDisk(k) {
		bytes += segment.NewStore(k.disk, dir).Length(id)
	}
	return bytes
}

// awaitEven waits until the disks of some workers differ by a tenth at most, and nothing is moved any more.
func (w *world) awaitEven(workers ...*worker) {
	w.settle(func() error {
		var all []int64
		for _, k := range workers {
			all = append(all, w.stored(k))
		}
		if slices.Max(all)-slices.Min(all) > smallDisk/10 {
			return fmt.Errorf("the disks have %v bytes", all)
		}
		return w.whole()
	})
	w.wantNoMoves()
}

func (w *world) rebalanced() int64 { return w.term.keeper.Health().GetRebalancedBytes() }

func (w *world) wantNoMoves() {
	before := w.rebalanced()
	if w.pass(3 * time.Minute); w.rebalanced() != before {
		w.fail("%d more bytes were moved", w.rebalanced()-before)
	}
}

func TestNewWorkersGetTheirShare(t *testing.T) {
	for name, calm := range map[string]shape{
		"one copy":     {Workers: 1, Copies: []int{1}},
		"three copies": {Workers: 3, Copies: []int{3}},
		"shards":       {Workers: 6, Copies: []int{3}, EncodeAfter: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withSmallDisks(t, calm, func(w *world) {
				before, one, other := w.rebalanced(), w.addSmallWorker("new"), w.addSmallWorker("newer")
				w.pass(3 * time.Second)
				w.awaitEven(w.workers...)
				if moved, have := w.rebalanced()-before, w.stored(one)+w.stored(other); moved == 0 || moved > have*5/4 {
					w.fail("%d bytes were moved, and the new workers have %d", moved, have)
				}
			})
		})
	}
}

func TestMovesKeepTheFailureDomains(t *testing.T) {
	withSmallDisks(t, shape{Workers: 3, Copies: []int{3}}, func(w *world) {
		w.awaitEven(w.workers[0], w.addSmallWorker(w.workers[0].domain))
		if has := w.stored(w.workers[1]); has < files*fileSize {
			w.fail("the only worker of its domain has %d bytes left", has)
		}
	})
}

// A move frees nothing while a backup names the old replica. That must not empty its worker.
func TestMovesAfterABackup(t *testing.T) {
	withSmallDisks(t, shape{Workers: 1, Copies: []int{1}}, func(w *world) {
		w.backUp(nil)
		w.awaitEven(w.workers[0], w.addSmallWorker("new"))
		if moved := w.rebalanced(); moved > files*fileSize/2 {
			w.fail("%d bytes were moved", moved)
		}
	})
}

func TestCopiesKeepToTheBandwidth(t *testing.T) {
	const bandwidth = 1 << 20
	for name, begin := range map[string]func(*world){
		"rebalancing": func(*world) {},
		"a drain":     func(w *world) { w.drain(w.workers[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			withSmallDisks(t, shape{Workers: 1, Copies: []int{1}, Bandwidth: bandwidth}, func(w *world) {
				added := []*worker{w.addSmallWorker("a"), w.addSmallWorker("b"), w.addSmallWorker("c")}
				begin(w)
				var sent int64
				for second := 0; sent < files*fileSize/2 && !w.failed(); second++ {
					w.pass(time.Second)
					before := sent
					sent = w.stored(added[0]) + w.stored(added[1]) + w.stored(added[2])
					if sent-before > bandwidth+fileSize*11/10 || second > 20 {
						w.fail("in second %d, the only source has sent %d bytes", second, sent-before)
					}
				}
			})
		})
	}
}

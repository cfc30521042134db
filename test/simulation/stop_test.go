package simulation

import (
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// stopAfterCommit has the first of three workers commit a file that the disk of the last has not
// synced, and stop in good order half a second before the leader's next tick. Then it calls next.
func stopAfterCommit(t *testing.T, next func(w *world, primary, slow *worker)) {
	t.Helper()
	empty, seed := emptyFile(t), testmode.Seed(t)
	calm := shape{Workers: 3, Domains: 3, Copies: []int{3}, Latency: time.Millisecond, Fsync: time.Millisecond}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(seed, scale{workers: []int{3}, shape: &calm}, empty)
		defer w.close()
		primary, slow := w.workers[0], w.workers[2]
		w.pass(5*time.Second + 500*time.Millisecond)
		w.change(func() { slow.ailments.slow = true })
		d := &draft{name: "f", size: 4, writes: []write{{0, []byte("text")}}}
		batch := primary.run.node.NewBatch(volume)
		must.OK(t, batch.Write(t.Context(), 0, 0, d.writes[0].data))
		must.OK(t, user{run: primary.run}.commit(t.Context(), d, batch))
		batch.Release()
		w.change(func() { primary.left = true })
		primary.run.stop()
		if next(w, primary, slow); w.failed() {
			t.Fatalf("\n%s%s", w.history(), w.failure)
		}
	})
}

func TestCleanRestartCopiesNothing(t *testing.T) {
	stopAfterCommit(t, func(w *world, primary, slow *worker) {
		w.pass(800 * time.Millisecond)
		w.change(func() { slow.ailments.slow = false })
		w.pass(time.Minute)
		w.start(primary)
		w.settle(w.whole)
		if copied := w.term.keeper.Health().GetRepairedBytes(); copied > 0 {
			w.fail("%d bytes were copied", copied)
		}
	})
}

func TestStopWaitsForNobodyWhoIsDead(t *testing.T) {
	stopAfterCommit(t, func(w *world, primary, _ *worker) {
		w.change(func() { w.cuts[between(primary.id, masters)]++ })
		if w.pass(3 * time.Second); primary.run.alive() {
			w.fail("%s still runs", primary.id)
		}
	})
}

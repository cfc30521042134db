package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

func TestEncodingHistories(t *testing.T) {
	simulate(t, testmode.Bulk(t, 6, 80), scale{workers: []int{6, 7, 7, 8}, encodes: true})
}

func TestFullSegmentsAreEncoded(t *testing.T) {
	testmode.Long(t)
	simulate(t, 1, scale{workers: []int{7}, large: true, encodes: true})
}

// withShards runs a cluster without faults that has just written files, of which the last has a
// segment of its own. They are encoded a moment later.
func withShards(t *testing.T, workers int, next func(*world)) {
	t.Helper()
	empty, seed := emptyFile(t), testmode.Seed(t)
	calm := shape{Workers: workers, Domains: workers, Copies: []int{3}, Latency: time.Millisecond, Fsync: time.Millisecond, EncodeAfter: time.Second}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(seed, scale{workers: []int{workers}, shape: &calm}, empty)
		defer w.close()
		w.pass(2 * time.Second)
		for i, size := range []int64{1, 5000, 4*block.MaxRecord + 3} {
			d := &draft{name: fmt.Sprint("f", i), size: size, writes: []write{{0, make([]byte, size)}}}
			_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(d.writes[0].data)
			batch := w.workers[0].run.node.NewBatch(volume)
			must.OK(t, batch.Write(t.Context(), 0, 0, d.writes[0].data))
			must.OK(t, user{run: w.workers[0].run}.commit(t.Context(), d, batch))
			batch.Release()
		}
		if next(w); w.failed() {
			t.Fatalf("\n%s%s", w.history(), w.failure)
		}
	})
}

// readAll reads the files of withShards on a worker.
func (w *world) readAll(k *worker) {
	for i := range 3 {
		u := user{run: k.run, name: fmt.Sprint("f", i)}
		v, err := u.locate(u.serving, version{})
		if w.must(err); err == nil {
			w.must(u.compare(u.serving, v))
		}
	}
}

func TestAnyTwoOfSixWorkersMayGo(t *testing.T) {
	withShards(t, block.Shards, func(w *world) {
		w.settle(w.whole)
		for i, a := range w.workers {
			for j, b := range w.workers[:i] {
				w.kill(a, (i+j)%2 == 0)
				w.kill(b, i%2 == 0)
				reader := w.workers[slices.IndexFunc(w.workers, func(k *worker) bool { return k != a && k != b })]
				w.readAll(reader) // before the leader knows
				w.pass(20 * time.Second)
				w.readAll(reader)
				w.harmAllOf(a)
				w.harmAllOf(b)
				a.disk, b.disk = newDisk(), newDisk()
				w.start(a)
				w.start(b)
				w.settle(w.whole)
			}
		}
	})
}

// TestPowerCutsWhileShardsAreMade cuts the power of all hosts at each step of an encoding, and then of a rebuild.
func TestPowerCutsWhileShardsAreMade(t *testing.T) {
	const takes = 16 * time.Millisecond
	step := takes / testmode.Bulk[time.Duration](t, 3, 64)
	for after := time.Duration(0); after < takes; after += step {
		withShards(t, block.Shards, func(w *world) {
			for _, event := range []string{"encode", "replicas"} {
				if !w.awaitEvent(event, time.Minute) {
					w.fail("no %s is proposed", event)
				}
				w.pass(after)
				w.cutAllPower(nil)
				w.audit()
				for len(w.agenda) > 0 {
					w.remedyOne()
				}
				w.settle(w.whole)
				w.readAll(w.workers[0])
				for _, k := range w.workers[4:] {
					w.harmAllOf(k)
					w.kill(k, false)
					k.disk = newDisk()
					w.start(k)
				}
			}
		})
	}
}

// shardsOf counts the numbers and the failure domains of some shards.
func (w *world) shardsOf(s *api.TreeSegment, counts func(*api.TreeReplica, *worker) bool) (numbers, domains int) {
	byNumber, byDomain := map[uint32]bool{}, map[string]bool{}
	for _, r := range s.GetReplicas() {
		if k := w.worker(r.GetWorker()); k != nil && counts(r, k) {
			byNumber[r.GetShard()], byDomain[k.domain] = true, true
		}
	}
	return len(byNumber), len(byDomain)
}

// goodShards is goodDomains for an encoded segment.
func (w *world) goodShards(s *api.TreeSegment, counts func(*worker) bool) int {
	numbers, domains := w.shardsOf(s, func(r *api.TreeReplica, k *worker) bool { return counts(k) && tree.Good(s, r) })
	return min(numbers, domains)
}

// intactShards reports whether the disks have four different ones.
func (w *world) intactShards(s *api.TreeSegment) bool {
	numbers, _ := w.shardsOf(s, func(r *api.TreeReplica, _ *worker) bool { return r.GetLength() > 0 && !w.harmed[idOf(r)] })
	return numbers >= block.DataShards
}

// copiesOf returns how many copies a segment has and should have. Four shards count as one.
func (w *world) copiesOf(s *api.TreeSegment) (have, want int) {
	if !tree.Encoded(s) {
		return w.goodDomains(s, func(*worker) bool { return true }), w.copies
	}
	numbers, domains := w.shardsOf(s, func(r *api.TreeReplica, _ *worker) bool { return tree.Good(s, r) })
	if numbers < block.DataShards {
		return 0, 3
	}
	return max(min(numbers, domains)-3, 1), 3
}

func (w *world) encodes() bool {
	return w.EncodeAfter > 0 && w.copies > 1 && w.domains(nil) >= block.Shards
}

// wholeShards is wholeSegment for an encoded one.
func (w *world) wholeShards(s *api.TreeSegment) error {
	switch have, domains := w.goodShards(s, func(k *worker) bool { return !k.draining }), w.domains(nil); {
	case !w.intactShards(s): // audit knows whether that may be
	case domains < block.Shards && domains >= w.copies:
		return errors.New("has not gone back into replicas")
	case domains >= block.Shards && (have < block.Shards || len(s.GetReplicas()) > block.Shards):
		return fmt.Errorf("has %d shards that stay, among %d", have, len(s.GetReplicas()))
	case w.encodes() && 100*s.GetLive() < 94*s.GetWritten():
		return errors.New("is cold, and not compacted")
	}
	return nil
}

package simulation

import (
	"errors"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/durable/segment"
)

// remedy ends a fault.
type remedy struct {
	at time.Time
	do func()
}

// later has something done after up to most, or at the end of the storm.
func (w *world) later(most time.Duration, do func()) {
	w.agenda = append(w.agenda, remedy{time.Now().Add(upTo(w.rand, most)), do})
	slices.SortStableFunc(w.agenda, func(a, b remedy) int { return a.at.Compare(b.at) })
}

// afterAWhile is later for times that may be beyond a lease, or below all timeouts.
func (w *world) afterAWhile(do func()) {
	w.later(oneOf(w.rand, time.Second, 6*time.Second, 30*time.Second), do)
}

// pass lets time pass. Afterwards all other goroutines are blocked.
func (w *world) pass(d time.Duration) {
	until := time.Now().Add(d)
	for len(w.agenda) > 0 && !w.agenda[0].at.After(until) {
		time.Sleep(time.Until(w.agenda[0].at))
		w.remedyOne()
	}
	time.Sleep(time.Until(until))
	synctest.Wait()
}

func (w *world) remedyOne() {
	synctest.Wait()
	first := w.agenda[0]
	w.agenda = w.agenda[1:]
	first.do()
}

// aim waits a while for something to happen that a fault should interrupt.
func (w *world) aim() {
	events := []string{"", "fsync", "replicas", "CopyReplica", "Compact"}
	if w.EncodeAfter > 0 {
		events = append(events, "encode", "EncodeSegment", "ReadRecords")
	}
	w.awaitEvent(oneOf(w.rand, events...), 2*time.Second)
	w.pass(upTo(w.rand, w.Fsync+w.Latency))
}

// awaitEvent reports whether it has happened in time.
func (w *world) awaitEvent(wanted string, within time.Duration) bool {
	for event, timeout := "", time.After(within); event != wanted; {
		select {
		case event = <-w.events:
		case <-timeout:
			return false
		}
	}
	return true
}

// storm has faults overlap for some time, and then ends all that can be ended.
func (w *world) storm() {
	all := []func(*worker){
		w.crash, w.stopCleanly, w.cutPower, w.cutAllPower, w.pause, w.partition, w.cutFromMasters, w.isolate, w.changeLeader,
		w.failDisk, w.fillDisk, w.stallDisk, w.drain, w.setCopies, w.backUp, w.fsck,
		w.loseDisk, w.loseWorker, w.deleteDirectory, w.flipBit,
	}
	// Each storm has only some kinds, and the busiest worker gets more, so that faults often meet.
	var kinds []func(*worker)
	for range 2 + w.rand.IntN(8) {
		kinds = append(kinds, oneOf(w.rand, all...))
	}
	w.change(func() { w.stormy = true })
	pace := oneOf(w.rand, time.Second, 6*time.Second)
	for range 2 + w.rand.IntN(int(14-pace/time.Second)) + w.Workers/20 {
		w.pass(upTo(w.rand, pace))
		w.aim()
		if w.audit(); w.failed() {
			break
		}
		oneOf(w.rand, kinds...)(oneOf(w.rand, w.workers[0], oneOf(w.rand, w.workers...), oneOf(w.rand, w.workers...)))
	}
	w.pass(upTo(w.rand, 20*time.Second))
	for len(w.agenda) > 0 {
		w.remedyOne()
	}
	w.change(func() { w.stormy = false })
	w.note("the storm is over")
}

func (w *world) restartLater(k *worker) { w.afterAWhile(func() { w.start(k) }) }

func (w *world) crash(k *worker) {
	w.note("FAULT: %s is killed", k.id)
	w.kill(k, false)
	w.restartLater(k)
}

func (w *world) stopCleanly(k *worker) {
	w.note("FAULT: %s stops", k.id)
	w.change(func() {
		k.left = k.left || k.silent.IsZero()
		k.run.stop()
	})
	w.restartLater(k)
}

func (w *world) cutPower(k *worker) {
	w.note("FAULT: %s loses its power", k.id)
	w.kill(k, true)
	k.disk = k.disk.Crash(w.rand.Uint64())
	w.restartLater(k)
}

func (w *world) cutAllPower(k *worker) {
	w.changeLeader(k)
	w.change(w.term.end)
	for _, k := range w.workers {
		w.cutPower(k)
		w.change(func() { k.left, k.unheard = false, true })
	}
}

func (w *world) pause(k *worker) {
	r := k.run
	w.note("FAULT: %s is paused", k.id)
	w.change(func() { r.paused = r.alive() })
	w.later(oneOf(w.rand, 5*time.Second, 40*time.Second), func() {
		w.note("%s goes on", k.id)
		w.change(func() { r.paused = false })
	})
}

func (w *world) cut(host string, others ...string) {
	add := func(n int) {
		w.change(func() {
			for _, other := range others {
				w.cuts[between(host, other)] += n
			}
		})
	}
	w.note("FAULT: %s is cut from %v", host, others)
	add(1)
	w.afterAWhile(func() {
		w.note("%s reaches %v again", host, others)
		add(-1)
	})
}

func (w *world) partition(k *worker)      { w.cut(k.id, oneOf(w.rand, w.workers...).id) }
func (w *world) cutFromMasters(k *worker) { w.cut(k.id, masters) }

// isolate cuts a worker from all others, and perhaps from the masters.
func (w *world) isolate(k *worker) {
	others := oneOf(w.rand, nil, []string{masters})
	for _, other := range w.workers {
		others = append(others, other.id)
	}
	w.cut(k.id, others...)
}

// changeLeader elects another one, perhaps before the old one has noticed.
func (w *world) changeLeader(*worker) {
	if old := w.term; old.leads() {
		w.note("FAULT: the leader is deposed")
		old.depose()
		w.later(3*time.Second, func() { w.change(old.end) })
		w.later(3*time.Second, func() {
			w.note("a leader is elected")
			w.elect()
		})
	}
}

func (w *world) ail(k *worker, a ailments) {
	w.note("FAULT: the disk of %s has %+v", k.id, a)
	w.change(func() { k.ailments = a })
	w.afterAWhile(func() {
		w.note("the disk of %s is well", k.id)
		w.change(func() { k.ailments = ailments{} })
	})
}

func (w *world) failDisk(k *worker) {
	share := oneOf(w.rand, 0.2, 1)
	w.ail(k, oneOf(w.rand, ailments{sync: share}, ailments{writes: share}, ailments{reads: share},
		ailments{reads: share, writes: share, sync: share}, ailments{unfit: true}))
}

func (w *world) stallDisk(k *worker) { w.ail(k, ailments{slow: true}) }

func (w *world) fillDisk(k *worker) {
	room, _ := k.disk.Statfs("/")
	w.ail(k, ailments{ballast: room.Free - oneOf[int64](w.rand, 0, reserve, reserve+100_000, reserve+2<<20+100_000)})
}

func (w *world) drain(k *worker) {
	w.note("FAULT: %s drains: %v", k.id, !k.draining)
	w.change(func() { k.draining = !k.draining })
}

func (w *world) setCopies(*worker) {
	w.change(func() { w.copies = oneOf(w.rand, w.Copies...) })
	w.note("FAULT: copies=%d", w.copies)
}

// backup is the segments that a backup of the masters names.
type backup struct {
	at       time.Time
	segments map[uint64]*api.TreeSegment
}

func (w *world) backUp(*worker) {
	if w.term.leads() {
		w.backups = append(w.backups, backup{time.Now(), w.segments()})
		w.raft.with(func(t *tree.Tx) {
			w.raft.apply(t, &api.TreeOp{TimeNs: time.Now().UnixNano(), Change: &api.TreeOp_Backup{Backup: &api.TreeBackup{}}})
		})
	}
}

// fsck has the leader check the replicas of a worker.
func (w *world) fsck(k *worker) {
	w.note("FAULT: fsck of %s", k.id)
	m := w.term
	for id, s := range w.segments() {
		for _, r := range s.GetReplicas() {
			if r.GetWorker() == k.id && r.GetLength() > 0 {
				w.running.Go(func() { _, _ = m.keeper.Check(m.life, id, r) })
			}
		}
	}
}

// mayHarm reports whether the history allows the loss of synced bytes now. Harm must be known
// before more comes: a held segment may yet count any replica that is not marked as damaged.
func (w *world) mayHarm() bool {
	if w.Harm != oneDisk {
		return w.Harm == anyDisks
	}
	for id, s := range w.segments() {
		holders := map[string]bool{}
		for _, r := range s.GetReplicas() {
			mayCount := !r.GetDamaged() && (s.GetHolder() != 0 || r.GetLength() > 0 || r.GetId() != id)
			if w.harmed[idOf(r)] && mayCount {
				return false
			} else if tree.Good(s, r) {
				holders[r.GetWorker()] = true
			}
		}
		if s.GetLive() > 0 && len(holders) < 2 || tree.Encoded(s) && w.goodShards(s, func(*worker) bool { return true }) <= block.DataShards {
			return false
		}
	}
	return true
}

// harmAll notes that a worker loses all its replicas, if the history allows that.
func (w *world) harmAll(k *worker, how string) bool {
	if !w.mayHarm() {
		return false
	}
	w.note("FAULT: %s %s", k.id, how)
	w.harmAllOf(k)
	return true
}

func (w *world) harmAllOf(k *worker) {
	for _, id := range w.onDisk(k) {
		w.harmed[replicaID{k.id, id}] = true
	}
}

func (w *world) loseDisk(k *worker) {
	if w.harmAll(k, "loses its disk") {
		w.kill(k, w.rand.IntN(2) == 0)
		k.disk = newDisk()
		w.restartLater(k)
	}
}

// loseWorker has an operator forget a worker, and add another. If the masters refuse, it comes
// back empty.
func (w *world) loseWorker(k *worker) {
	if k.gone || !w.harmAll(k, "is lost for good") {
		return
	}
	w.kill(k, true)
	k.disk, k.gone = newDisk(), true
	w.later(30*time.Second, func() {
		err := errors.New("it is alive")
		if !k.up() {
			w.raft.with(func(t *tree.Tx) { err = t.ForgetWorker(k.id) })
		}
		if w.note("%s is forgotten: %v", k.id, err); err != nil {
			k.gone = false
			w.start(k)
			return
		}
		w.raft.index.Add(1)
		w.change(func() { w.workers = slices.DeleteFunc(w.workers, func(other *worker) bool { return other == k }) })
		if len(w.workers) < 3 || w.rand.IntN(2) == 0 {
			w.addWorker(k.domain)
		}
	})
}

func (w *world) deleteDirectory(k *worker) {
	entries, err := k.disk.ReadDir(dir)
	if err != nil || !w.harmAll(k, "has its directory deleted") {
		return
	}
	for _, e := range entries {
		w.must(k.disk.Remove(path.Join(dir, e.Name())))
	}
	w.must(errors.Join(k.disk.SyncDir(dir), k.disk.Remove(dir), k.disk.SyncDir(path.Dir(dir))))
}

// flipBit damages some replicas of a worker, within the lengths that the trees know.
func (w *world) flipBit(k *worker) {
	if !w.mayHarm() {
		return
	}
	for _, s := range w.segments() {
		for _, r := range s.GetReplicas() {
			if r.GetWorker() != k.id || r.GetLength() == 0 || w.harmed[idOf(r)] || w.chance(0.5) {
				continue
			}
			at, b := segment.Start+rand.Int64N(r.GetLength()-segment.Start), []byte{0}
			w.note("FAULT: a bit flips at %d of replica %d on %s", at, r.GetId(), k.id)
			f, err := k.disk.OpenFile(fileOf(r.GetId()), os.O_RDWR, 0)
			if w.must(err); err != nil {
				return
			}
			_, readErr := f.ReadAt(b, at)
			_, err = f.WriteAt([]byte{b[0] ^ 1<<rand.IntN(8)}, at)
			w.must(errors.Join(readErr, err, f.Sync(), f.Close()))
			w.harmed[idOf(r)], w.flipped = true, true
		}
	}
}

// skipWeek pauses the whole cluster until every segment is due to be scrubbed.
func (w *world) skipWeek() {
	pause := func(paused bool) {
		w.change(func() {
			w.term.paused = paused
			for _, k := range w.workers {
				k.run.paused = paused
			}
		})
	}
	w.note("a week passes")
	pause(true)
	w.pass(7*24*time.Hour + 10*time.Minute)
	pause(false)
	w.flipped = false
}

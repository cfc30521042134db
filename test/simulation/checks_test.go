package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/durable/segment"
	"millrace/ufs"
)

const (
	// quietFor is longer than all that the cluster waits for before it acts.
	quietFor = 8 * time.Second
	// settleWithin allows for the backoff of repairs that have failed throughout a storm.
	settleWithin = 3 * time.Minute
	// leastWaste is the dead data below which a segment is not compacted.
	leastWaste = 64 << 10
)

type replicaID struct {
	worker string
	id     uint64
}

func idOf(r *api.TreeReplica) replicaID { return replicaID{r.GetWorker(), r.GetId()} }

// segmentIn returns the ID that the file of a segment's replica bears.
func segmentIn(id uint64, r *api.TreeReplica) uint64 {
	if r.GetShard() != 0 {
		return r.GetId()
	}
	return id
}

func (w *world) must(err error) {
	if err != nil {
		w.fail("%v", err)
	}
}

// segments returns those that their primaries have learned of. See orphans for the others.
func (w *world) segments() (all map[uint64]*api.TreeSegment) {
	w.raft.with(func(t *tree.Tx) {
		all = maps.Collect(t.Segments(0))
		maps.DeleteFunc(all, func(id uint64, _ *api.TreeSegment) bool { return !w.raft.received[id] })
	})
	return all
}

func (w *world) inline() (segments, bytes int64) {
	w.raft.with(func(t *tree.Tx) {
		for _, s := range t.Segments(0) {
			if tree.IsInline(s) {
				segments, bytes = segments+1, bytes+s.GetLive()
			}
		}
	})
	return segments, bytes
}

func (w *world) onDisk(k *worker) []uint64 {
	ids, err := segment.NewStore(k.disk, dir).List()
	w.must(err)
	return ids
}

func (w *world) worker(id string) *worker {
	if i := slices.IndexFunc(w.workers, func(k *worker) bool { return k.id == id }); i >= 0 {
		return w.workers[i]
	}
	return nil
}

// audit checks what holds at every moment. A replica that was not harmed would have its length
// after a power cut, also one that only a recent backup names. Within the promise, each segment has
// such a replica with all its bytes.
func (w *world) audit() {
	all, stores := []map[uint64]*api.TreeSegment{w.segments()}, map[string]*segment.Store{}
	for _, b := range w.backups {
		if time.Since(b.at) < backupKeep {
			all = append(all, b.segments)
		}
	}
	for i, segments := range all {
		for id, s := range segments {
			whole := 0
			for _, r := range s.GetReplicas() {
				k := w.worker(r.GetWorker())
				if r.GetLength() == 0 || w.harmed[idOf(r)] || k == nil {
					continue
				}
				if stores[k.id] == nil {
					stores[k.id] = segment.NewStore(k.disk.Crash(rand.Uint64()), dir)
				}
				if err := stores[k.id].Verify(w.buffer[:min(r.GetLength(), int64(len(w.buffer)))], segmentIn(id, r), r.GetId(), r.GetLength()); err != nil {
					w.fail("replica %v of segment %d (of a backup: %v) is not synced: %v", r, id, i > 0, err)
				}
				if r.GetLength() >= s.GetLength() && !tree.Encoded(s) || tree.Encoded(s) && w.intactShards(s) {
					whole++
				}
			}
			if i == 0 && s.GetLive() > 0 && whole == 0 && w.Harm != anyDisks {
				w.fail("segment %d has lost bytes that were confirmed: %v", id, s)
			}
		}
	}
}

// domains counts the failure domains of the workers that take copies, but for one.
func (w *world) domains(but *worker) int {
	all := map[string]bool{}
	for _, k := range w.workers {
		if !k.draining && k != but {
			all[k.domain] = true
		}
	}
	return len(all)
}

// goodDomains counts those in which a segment has a good replica on a worker that counts.
func (w *world) goodDomains(s *api.TreeSegment, counts func(*worker) bool) int {
	all := map[string]bool{}
	for _, r := range s.GetReplicas() {
		if k := w.worker(r.GetWorker()); k != nil && counts(k) && tree.Good(s, r) {
			all[k.domain] = true
		}
	}
	return len(all)
}

// death kills one worker of a healthy cluster. The users of the others go on, and the copies are
// back in time.
func (w *world) death() {
	const repairWithin = 20 * time.Second
	k := oneOf(w.rand, w.workers...)
	if w.copies < 2 || w.domains(k) < ufs.Quorum(w.copies) || w.Harm == anyDisks && len(w.harmed) > 0 {
		return
	}
	w.change(func() { w.victim = k })
	stop := w.work()
	w.pass(upTo(w.rand, 8*time.Second))
	w.aim()
	oneOf(w.rand, w.crash, w.cutPower, w.pause)(k)
	remedies, before := w.agenda, w.segments()
	w.agenda = nil
	w.pass(repairWithin - 2*promptly)
	stop()
	w.pass(2 * promptly)
	w.audit()
	for id, s := range w.segments() {
		lives := func(other *worker) bool { return other != k }
		have, want := w.goodDomains(s, lives), w.copies
		if tree.Encoded(s) {
			have, want = w.goodShards(s, lives), block.Shards
		}
		if before[id] != nil && s.GetLive() > 0 && have < min(want, w.domains(k)) {
			w.fail("%v after the death of %s, segment %d has %d copies: %v", repairWithin, k.id, id, have, s)
		}
	}
	w.change(func() { w.victim = nil })
	remedies[0].do()
}

// settle waits until the cluster is quiet, and all holds that wanted checks.
func (w *world) settle(wanted func() error) {
	began := time.Now()
	for !w.failed() {
		w.pass(max(time.Second, quietFor-w.quiet()))
		err := w.busy()
		if err == nil {
			err = wanted()
		}
		if err == nil {
			w.audit()
			return
		} else if time.Since(began) > settleWithin {
			w.fail("the cluster does not settle: %v", err)
		}
	}
}

// quiet returns for how long nothing was proposed.
func (w *world) quiet() (d time.Duration) {
	w.raft.with(func(*tree.Tx) { d = time.Since(w.raft.proposed) })
	return d
}

func (w *world) busy() (err error) {
	if n := w.users.Load(); n > 0 {
		return fmt.Errorf("%d users wait", n)
	} else if w.quiet() < quietFor {
		return errors.New("it goes on proposing operations")
	}
	w.raft.with(func(t *tree.Tx) {
		if sessions := t.Sessions(); len(sessions) != len(w.workers) {
			err = fmt.Errorf("%d workers have the sessions %v", len(w.workers), sessions)
		}
		for _, k := range w.workers {
			if ids := t.Tombstones(k.id, 10); len(ids) > 0 {
				err = fmt.Errorf("%s has the tombstones %v", k.id, ids)
			}
		}
	})
	return err
}

// whole checks what holds of a quiet cluster.
func (w *world) whole() error {
	segments := w.segments()
	for id, s := range segments {
		if err := w.wholeSegment(s); err != nil {
			return fmt.Errorf("segment %d %w: %v", id, err, s)
		}
	}
	got, want := proto.CloneOf(w.term.keeper.Health()), w.health(segments)
	if got == nil {
		return errors.New("the leader has made no survey")
	}
	got.Volumes[0].LastError = ""
	if _, inline := w.inline(); inline > 0 && w.domains(nil) >= ufs.Quorum(w.copies) {
		return fmt.Errorf("%d bytes are still inline", inline)
	}
	for _, k := range got.GetWorkers() {
		k.FreeBytes, k.CapacityBytes = 0, 0
	}
	if got = (&api.NativeHealth{Volumes: got.GetVolumes(), Workers: got.GetWorkers()}); !proto.Equal(got, want) {
		return fmt.Errorf("its health is %v, want %v", got, want)
	}
	return nil
}

func (w *world) wholeSegment(s *api.TreeSegment) error {
	if s.GetHolder() != 0 {
		return errors.New("is held")
	}
	intact := false
	for _, r := range s.GetReplicas() {
		if w.harmed[idOf(r)] && tree.Good(s, r) && !w.flipped {
			return fmt.Errorf("counts the harmed replica %v", r)
		}
		intact = intact || !w.harmed[idOf(r)] && r.GetLength() >= s.GetLength()
	}
	if tree.Encoded(s) {
		return w.wholeShards(s)
	}
	domains := w.domains(nil)
	// A compaction waits while it would cost a copy.
	mayCompact := domains >= max(ufs.Quorum(w.copies), min(w.copies, w.goodDomains(s, func(*worker) bool { return true })))
	switch have := w.goodDomains(s, func(k *worker) bool { return !k.draining }); {
	case !intact: // audit knows whether that may be
		return nil
	case have < min(w.copies, domains):
		return fmt.Errorf("has %d copies, not %d", have, min(w.copies, domains))
	case domains >= w.copies && len(s.GetReplicas()) > w.copies:
		return errors.New("has too many replicas, or one on a worker that drains")
	case mayCompact && 2*s.GetLive() < s.GetWritten() && s.GetWritten()-s.GetLive() >= leastWaste:
		return errors.New("is not compacted")
	case w.encodes():
		return errors.New("is not encoded")
	}
	return nil
}

// health returns what the leader should say while all workers are up.
func (w *world) health(segments map[uint64]*api.TreeSegment) *api.NativeHealth {
	v := &api.VolumeHealth{Path: []byte("/"), Copies: uint32(w.copies), Domains: uint32(w.domains(nil)), Segments: int64(len(segments))}
	stuck, bytes := w.inline()
	if v.InlineBytes, v.LiveBytes = bytes, bytes; w.copies > inlineQuorum {
		v.Segments, v.DegradedSegments, v.DegradedBytes = v.GetSegments()+stuck, stuck, bytes
	}
	all, byWorker := &api.NativeHealth{Volumes: []*api.VolumeHealth{v}}, map[string]*api.WorkerReplicas{}
	for _, k := range w.workers {
		byWorker[k.id] = &api.WorkerReplicas{Worker: k.id, Domain: k.domain, Draining: k.draining}
		all.Workers = append(all.Workers, byWorker[k.id])
	}
	for _, s := range segments {
		v.LiveBytes += s.GetLive()
		if length := s.GetEncoding().GetLength(); length > 0 {
			v.EncodedSegments, v.EncodedBytes = v.GetEncodedSegments()+1, v.GetEncodedBytes()+s.GetLive()
			v.SavedBytes += max(int64(w.copies)*length-block.Shards*block.ShardFile(length), 0)
		}
		if n, want := w.copiesOf(s); n == 0 {
			v.UnavailableSegments, v.UnavailableBytes = v.GetUnavailableSegments()+1, v.GetUnavailableBytes()+s.GetLive()
		} else if n < want {
			v.DegradedSegments, v.DegradedBytes = v.GetDegradedSegments()+1, v.GetDegradedBytes()+s.GetLive()
		}
		for _, r := range s.GetReplicas() {
			k := cmp.Or(byWorker[r.GetWorker()], &api.WorkerReplicas{})
			k.Replicas, k.Bytes, v.StoredBytes = k.GetReplicas()+1, k.GetBytes()+r.GetLength(), v.GetStoredBytes()+r.GetLength()
			if r.GetDamaged() {
				k.BadReplicas++
			}
		}
	}
	return all
}

// readAndRemove reads every file, which must succeed within the promise, and removes it.
func (w *world) readAndRemove() {
	var names []string
	w.raft.with(func(*tree.Tx) { names = slices.Sorted(maps.Keys(w.raft.files)) })
	for _, name := range names {
		user{run: oneOf(w.rand, w.workers...).run, name: name}.begin(func(u user) {
			v, err := u.locate(u.serving, version{})
			if err == nil {
				err = u.compare(u.serving, v)
			}
			if err != nil && w.Harm != anyDisks {
				w.fail("%s cannot read %s: %v", u.host, name, err)
			}
			u.remove()
		})
	}
}

// empty checks that nothing is left of the files in the trees.
func (w *world) empty() (err error) {
	for id, s := range w.segments() {
		err = fmt.Errorf("segment %d is left: %v", id, s)
	}
	w.raft.with(func(t *tree.Tx) {
		if t.RetainsFor(time.Now().UnixNano()) {
			err = errors.New("replicas are retained for a backup")
		}
	})
	return err
}

// orphans counts what is left after all files were removed: replicas without a tombstone, and
// segments whose allocation was committed after their worker had given it up.
func (w *world) orphans() (n int) {
	w.raft.with(func(t *tree.Tx) { n = len(maps.Collect(t.Segments(0))) })
	for _, k := range w.workers {
		if ids := w.onDisk(k); len(ids) > 0 {
			w.note("%s has the orphans %v", k.id, ids)
			n += len(ids)
		}
	}
	return n
}

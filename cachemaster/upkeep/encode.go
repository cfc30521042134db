package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/text"
)

const (
	// A cold segment is compacted before it is encoded if less than denseShare of it is alive, so
	// that its shards take at most 1.6 times its files.
	denseShare = 0.95
	// So is, once, one with less data than leastEncoded: six small files waste blocks of their disks.
	leastEncoded = 1 << 20
	// headroomShare is the part of its replicas' size that a worker must have free, for cold
	// segments to be encoded while a backup keeps what they replace.
	headroomShare = 8
)

// Settled reports whether nothing is left to do for a segment that is to be encoded.
func Settled(s *api.TreeSegment) bool {
	return tree.Encoded(s) && !wasteful(s) || s.GetLength() > block.MaxEncoded
}

func wasteful(s *api.TreeSegment) bool {
	return float64(s.GetLive()) < denseShare*float64(s.GetWritten())
}

func compactsFirst(s *api.TreeSegment) bool {
	return wasteful(s) || s.GetLive() < leastEncoded && !s.GetCompacted()
}

// CanEncode says why the segments of a volume cannot be encoded now.
func (k *Keeper) CanEncode(volume uint64) error {
	v := k.refresh()
	if v.copies(volume) == 1 {
		return errs.Errorf(errs.Invalid, "with copies=1 its files take less space than shards would")
	} else if n := v.domains(takesCopies); n < block.Shards {
		return errs.Errorf(errs.Invalid, "shards need %d failure domains, and %s them", block.Shards, text.Plural(int64(n), "takes", "take")).
			WithHint("start, undrain or add workers, or free their disks")
	}
	return nil
}

// lookCold hands on the encoding of a segment that needs nothing else, if its time has come.
func (s *surveyor) lookCold(f *findings, t task, segment *api.TreeSegment) {
	volume := f.volume(segment.GetVolume())
	if f.takingDomains < block.Shards || volume.Copies == 1 || segment.GetHolder() != 0 || Settled(segment) {
		return
	}
	changed := time.Unix(0, segment.GetChangedNs())
	if segment.GetChangedNs() == 0 { // an earlier release has written it
		changed = s.began
	}
	t.encode = true
	switch left := volume.EncodeAfter - time.Since(changed); {
	case segment.GetAsked():
		f.add(s.work, background, t, true)
	case volume.EncodeAfter == 0 || f.tight:
	case left <= 0:
		f.add(s.work, cold, t, true)
	case left < time.Minute: // else the survey of each minute is early enough
		f.cooling = true
	}
}

// tight reports whether encoding could fill a disk, since the replicas that it frees are kept for a backup.
func (s *surveyor) tight(t *tree.Tx) bool {
	last := s.Health()
	return t.RetainsFor(time.Now().UnixNano()) && (last == nil || slices.ContainsFunc(last.GetWorkers(), func(w *api.WorkerReplicas) bool {
		return takesCopies(s.current().members[w.GetWorker()]) && w.GetFreeBytes() < w.GetBytes()/headroomShare
	}))
}

// encodeCold encodes the segment, or moves its extents into one that is encoded later.
func (w *work) encodeCold(ctx context.Context) error {
	s, err := w.load()
	if err != nil || Settled(s) {
		return err
	}
	if compactsFirst(s) {
		return w.moveOut(ctx)
	}
	to, release := w.queue.reserveShards()
	defer release()
	if len(to) < block.Shards {
		return nil // the next survey sees why
	}
	attempt, err := w.changeEncoding(ctx, &api.TreeEncode{Segment: w.segment, Workers: to})
	if err != nil {
		return err
	}
	encoding, err := w.writeShards(ctx, s, to, attempt)
	if err != nil {
		return err
	}
	if v := w.refresh(); slices.ContainsFunc(to, func(id string) bool { return !v.members[id].Up }) {
		return errs.Errorf(errs.Unavailable, "the worker of a new shard is silent")
	}
	if _, err = w.changeEncoding(ctx, &api.TreeEncode{Segment: w.segment, Attempt: attempt, Encoding: encoding}); err == nil {
		w.encoded.Add(encoding.GetLength())
	}
	return err
}

// writeShards has one of their workers encode: one that has a replica, if there is any.
func (w *work) writeShards(ctx context.Context, s *api.TreeSegment, to []string, attempt uint64) (*api.SegmentEncoding, error) {
	v := w.current()
	r := &api.EncodeSegmentRequest{Worker: to[0], From: v.sources(w.segment, s), Length: s.GetLength()}
	for i, worker := range to {
		r.To = append(r.To, v.place(&api.TreeReplica{Worker: worker, Id: attempt + uint64(i), Shard: uint32(i + 1)}))
		if slices.ContainsFunc(s.GetReplicas(), func(have *api.TreeReplica) bool { return have.GetWorker() == worker && tree.Good(s, have) }) {
			r.Worker = worker
		}
	}
	client, err := w.Dial(v.members[r.GetWorker()].Worker)
	if err != nil {
		return nil, err
	}
	ctx, cancel := w.orderTo(ctx, r.GetWorker())
	defer cancel()
	encoding, err := client.EncodeSegment(ctx, r)
	return encoding, errs.Wrap(err, fmt.Sprintf("encode segment %d on worker", w.segment), r.GetWorker())
}

// reserveShards chooses workers in different domains, up to one for each shard. They count as
// loaded until release is called.
func (q *queue) reserveShards() (workers []string, release func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for v, taken := q.keeper.current(), []string(nil); len(workers) < block.Shards; {
		m, ok := v.choose(taken, takesCopies, q.load)
		if !ok {
			break
		}
		taken, workers = append(taken, m.Domain), append(workers, m.ID)
		q.load[m.ID]++
	}
	return workers, func() { q.release(workers...) }
}

// AskToEncode has segments encoded as soon as they are sealed, whatever their age.
func (k *Keeper) AskToEncode(ctx context.Context, segments []uint64) error {
	for some := range slices.Chunk(segments, tree.MaxAsked) {
		if _, err := k.changeEncoding(ctx, &api.TreeEncode{Ask: some}); err != nil {
			return err
		}
	}
	return nil
}

func (k *Keeper) changeEncoding(ctx context.Context, op *api.TreeEncode) (uint64, error) {
	result, err := k.Apply(ctx, &api.TreeOp{Change: &api.TreeOp_Encode{Encode: op}})
	return result.GetId(), err
}

package upkeep

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/internal/wait"
)

const (
	// maxMoved bounds the extents of one step of a compaction.
	maxMoved = 4096
	// maxTargets bounds the workers that one task tries to copy to.
	maxTargets = 4
	// orderTimeout is how long a worker may take to copy, check or compact one segment.
	orderTimeout = 2 * time.Minute
)

// work is a task under way.
type work struct {
	*Keeper
	task

	queue   *queue
	volume  uint64
	checked []checked
}

// load returns the segment as it is now; errs.NotFound if it was freed.
func (w *work) load() (*api.TreeSegment, error) {
	s, err := w.Segment(w.segment)
	if err == nil && s == nil {
		return nil, errs.NotFound
	}
	w.volume = s.GetVolume()
	return s, err
}

func (w *work) do(ctx context.Context) error {
	s, err := w.load()
	if err != nil {
		return err
	}
	if w.move != nil {
		return w.moveReplica(ctx, s)
	}
	var failed error
	for _, r := range s.GetReplicas() {
		m := w.current().members[r.GetWorker()]
		if w.scrub && r.GetLength() > 0 && m.Up || slices.Contains(w.check, idOf(r)) {
			_, err := w.Check(ctx, w.segment, r)
			if failed = cmp.Or(failed, err); err == nil {
				w.checked = append(w.checked, checked{idOf(r), m.disk.GetEpoch()})
			}
		}
	}
	err = w.repair(ctx)
	// If a record is damaged in all replicas, the others still get their copies.
	if w.compact && err == nil || errors.Is(err, errs.Corrupt) {
		err = cmp.Or(w.moveOut(ctx), err)
	} else if w.encode && err == nil {
		if err = w.encodeCold(ctx); err != nil {
			_ = w.repair(ctx) // drops the attempt's shards. A task of its own would succeed, and end the backoff
		}
	}
	return cmp.Or(err, failed)
}

// orderTo returns the context of an order to a worker. One whose disk hangs keeps its connection, and would hold up the segment.
func (k *Keeper) orderTo(ctx context.Context, worker string) (_ context.Context, cancel func()) {
	ctx, expire := context.WithTimeout(ctx, orderTimeout)
	ctx, stop := wait.While(ctx, session.RenewEvery, func() bool { return k.current().members[worker].absent < silentTicks })
	return ctx, func() { stop(); expire() }
}

// Check has a worker read a replica, and records whether it is damaged. It returns the damage; ""
// if there is none.
func (k *Keeper) Check(ctx context.Context, segment uint64, r *api.TreeReplica) (damage string, _ error) {
	ctx, cancel := k.orderTo(ctx, r.GetWorker())
	defer cancel()
	client, err := k.Dial(k.current().members[r.GetWorker()].Worker)
	if err != nil {
		return "", err
	}
	request := &api.CheckReplicaRequest{Worker: r.GetWorker(), Segment: segment, Replica: r.GetId(), Length: r.GetLength()}
	if r.GetShard() != 0 { // its file is a segment of its own
		request.Segment = r.GetId()
	}
	reply, err := client.CheckReplica(ctx, request)
	if err != nil {
		return "", errs.Wrap(err, "check a replica on worker", r.GetWorker())
	}
	if damage = reply.GetDamage(); damage == "" {
		k.scrubbed.Add(r.GetLength())
	}
	if damaged := damage != ""; damaged != r.GetDamaged() {
		found := &api.TreeReplica{Worker: r.GetWorker(), Id: r.GetId(), Length: r.GetLength(), Damaged: damaged}
		if _, err = k.change(ctx, &api.TreeReplicas{Segment: segment, Verified: found}); err == nil && damaged {
			k.damaged.Add(1)
			k.damageLog.Do(func() {
				k.Log.WarnContext(ctx, "a replica is damaged", "worker", r.GetWorker(), "segment", segment, "damage", damage, "so_far", k.damaged.Load())
			})
		}
	}
	return damage, err
}

// repair makes the copies that the segment lacks, and drops those that it can spare.
func (w *work) repair(ctx context.Context) (failed error) {
	for tried := []string(nil); ; {
		s, err := w.load()
		if err != nil || s.GetLive() == 0 {
			return err
		}
		v := w.current()
		n := v.assess(w.segment, s)
		if n.lacks() && len(tried) < maxTargets && !errors.Is(failed, errs.Corrupt) {
			usable := func(m member) bool { return m.hasSpaceFor(s) && !slices.Contains(tried, m.ID) }
			if to, release := w.queue.reserve(ctx, v.sources(w.segment, s), n.domains, usable); release != nil {
				failed, tried = w.copyTo(ctx, to, s, n.shard, &w.repaired), append(tried, to.ID)
				release()
				continue
			}
		}
		return cmp.Or(failed, w.drop(ctx, s, n, len(tried) > 0 && failed == nil))
	}
}

// drop drops the surplus. Good replicas go only if one that stays was just made, or is read now. A
// good shard goes only if the one that stays with its number is read now.
func (w *work) drop(ctx context.Context, s *api.TreeSegment, n needs, copied bool) error {
	if len(n.surplus) == 0 {
		return nil
	}
	good := slices.DeleteFunc(slices.Clone(n.surplus), func(r *api.TreeReplica) bool { return !tree.Good(s, r) })
	for _, r := range n.staying {
		if hasShard(good, r.GetShard()) && (!copied || tree.Encoded(s)) {
			if damage, err := w.Check(ctx, w.segment, r); err != nil || damage != "" {
				return err // the next survey chooses others
			}
		}
	}
	_, err := w.change(ctx, &api.TreeReplicas{Segment: w.segment, Drop: n.surplus, Keep: uint32(len(n.staying))})
	return err
}

// copyTo makes a replica, and adds its length to copied.
func (w *work) copyTo(ctx context.Context, to Worker, s *api.TreeSegment, shard uint32, copied *atomic.Int64) error {
	if err := w.queue.pace(ctx, to, shard, s, w.current().sources(w.segment, s)); err != nil {
		return err
	}
	ctx, cancel := w.orderTo(ctx, to.ID)
	defer cancel()
	client, err := w.Dial(to)
	if err != nil {
		return err
	}
	id, err := w.change(ctx, &api.TreeReplicas{Segment: w.segment, Add: to.ID, Shard: shard})
	if err != nil {
		return err
	}
	reply, err := client.CopyReplica(ctx, &api.CopyReplicaRequest{
		Worker: to.ID, Replica: id, Length: s.GetLength(), Shard: shard, From: w.current().sources(w.segment, s),
	})
	if err != nil {
		return errs.Wrap(err, "copy to worker", to.ID)
	}
	copied.Add(reply.GetLength())
	_, err = w.change(ctx, &api.TreeReplicas{Segment: w.segment, Verified: &api.TreeReplica{Worker: to.ID, Id: id, Length: reply.GetLength()}})
	return err
}

// moveOut has a worker copy the extents of a sealed segment into a new one, which frees the old one.
func (w *work) moveOut(ctx context.Context) error {
	for last := (&api.ContentExtent{}); ; {
		r, err := w.nextExtents(last)
		if err != nil || len(r.GetExtents()) == 0 {
			return err
		}
		client, err := w.Dial(w.current().members[r.GetWorker()].Worker)
		if err != nil {
			return err
		}
		within, cancel := w.orderTo(ctx, r.GetWorker())
		reply, err := client.Compact(within, r)
		if cancel(); err != nil {
			return errs.Wrap(err, "compact on worker", r.GetWorker())
		}
		w.compacted.Add(reply.GetMovedBytes())
		last = r.GetExtents()[len(r.GetExtents())-1]
	}
}

// nextExtents returns the order to move those behind last. It goes to a worker that has a
// replica, if one of them takes new ones.
func (w *work) nextExtents(last *api.ContentExtent) (*api.CompactRequest, error) {
	v, id, r := w.current(), w.segment, &api.CompactRequest{}
	err := w.Trees(func(t *tree.Tx) error {
		s := t.Segment(id)
		if s == nil || s.GetHolder() != 0 {
			return nil
		}
		r.Volume, r.From = s.GetVolume(), v.sources(id, s)
		for content, span := range t.SpansIn(id, last.GetContent(), wire.ToSpan(last.GetExtent()).End()) {
			if r.Extents = append(r.Extents, &api.ContentExtent{Content: content, Extent: wire.FromSpan(span)}); len(r.GetExtents()) == maxMoved {
				break
			}
		}
		return nil
	})
	m, ok := v.choose(nil, func(m member) bool {
		return m.fit() && slices.ContainsFunc(r.GetFrom().GetReplicas(), func(at *api.ReplicaPlace) bool { return at.GetWorker() == m.ID })
	}, nil)
	if !ok {
		m, ok = v.choose(nil, member.fit, nil)
	}
	if r.Worker = m.ID; !ok && len(r.GetExtents()) > 0 {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("no worker takes new segments"))
	}
	return r, err
}

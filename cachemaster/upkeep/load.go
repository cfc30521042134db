package upkeep

import (
	"context"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/internal/wait"
)

// What copies may cost a worker: so many at a time, and so many bytes per second.

// reserve chooses the worker for a new copy, outside of some domains, and waits until it and one
// of the sources can take more load. The caller calls release when the copy is made. Without such a
// worker, release is nil.
func (q *queue) reserve(ctx context.Context, from *api.SegmentPlaces, domains []string, usable func(member) bool) (to Worker, release func()) {
	for {
		released := q.released.Next()
		to, source, busy := q.tryReserve(from, domains, usable)
		if !busy && to.ID == "" {
			return to, nil
		} else if !busy {
			return to, func() { q.release(to.ID, source) }
		}
		select {
		case <-released:
		case <-ctx.Done():
			return Worker{}, nil
		}
	}
}

func (q *queue) tryReserve(from *api.SegmentPlaces, domains []string, usable func(member) bool) (to Worker, source string, busy bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	m, ok := q.keeper.current().choose(domains, func(m member) bool { return takesCopies(m) && usable(m) }, q.load)
	if !ok || len(from.GetReplicas()) == 0 {
		return Worker{}, "", false
	}
	source = slices.MinFunc(from.GetReplicas(), func(a, b *api.ReplicaPlace) int { return q.load[a.GetWorker()] - q.load[b.GetWorker()] }).GetWorker()
	if busy = max(q.load[m.ID], q.load[source]) >= maxLoad; !busy {
		q.load[m.ID]++
		q.load[source]++
	}
	return m.Worker, source, busy
}

func (q *queue) release(workers ...string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, id := range workers {
		if q.load[id]--; q.load[id] == 0 {
			delete(q.load, id)
		}
	}
	q.released.Notify()
}

// pace waits until the target and the sources of a copy have paid for their earlier ones, and charges them with it.
// So the limit holds on average, and one segment is copied at full speed.
func (q *queue) pace(ctx context.Context, to Worker, shard uint32, s *api.TreeSegment, from *api.SegmentPlaces) error {
	if q.keeper.Bandwidth == 0 {
		return nil
	}
	bytes, sources := traffic(to, shard, s, from.GetReplicas())
	cost := time.Duration(float64(bytes) / float64(q.keeper.Bandwidth) * float64(time.Second))
	pause := q.charge(to.ID, cost)
	for _, r := range sources {
		pause = max(pause, q.charge(r.GetWorker(), cost/time.Duration(len(sources))))
	}
	return wait.For(ctx, pause)
}

// traffic returns how much a worker reads for a copy, and from which replicas in equal parts.
func traffic(to Worker, shard uint32, s *api.TreeSegment, all []*api.ReplicaPlace) (bytes int64, from []*api.ReplicaPlace) {
	good, _ := prefer(all, func(r *api.ReplicaPlace) bool { return !r.GetDoubtful() })
	if !tree.Encoded(s) {
		from, _ = prefer(good, func(r *api.ReplicaPlace) bool { return r.GetDomain() == to.Domain })
		return s.GetLength(), from
	}
	from, exists := prefer(good, func(r *api.ReplicaPlace) bool { return r.GetShard() == shard })
	if bytes = block.ShardFile(s.GetEncoding().GetLength()); !exists {
		bytes *= block.DataShards
	}
	return bytes, from
}

// prefer returns some replicas, or all if there are none such.
func prefer(all []*api.ReplicaPlace, wanted func(*api.ReplicaPlace) bool) (_ []*api.ReplicaPlace, found bool) {
	if !slices.ContainsFunc(all, wanted) {
		return all, false
	}
	return slices.DeleteFunc(slices.Clone(all), func(r *api.ReplicaPlace) bool { return !wanted(r) }), true
}

// charge returns how long a worker still needs for what it was charged with before.
func (q *queue) charge(worker string, cost time.Duration) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	owed := max(time.Until(q.paid[worker]), 0)
	q.paid[worker] = time.Now().Add(owed + cost)
	return owed
}

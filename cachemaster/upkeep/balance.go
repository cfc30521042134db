package upkeep

import (
	"context"
	"slices"
	"time"

	"millrace/api"
)

// A worker's use is the share of its capacity that the replicas of files take. Replicas are moved until no
// worker that could give one to another is more than maxSpread fuller. That is planned in rounds, each from
// the counts of a survey during which nothing was moved.

const (
	maxSpread = 0.1
	// maxMoves bounds those of one round.
	maxMoves = 1024
	// freeingTime is how long it takes after a move until the old replica is deleted, and the leader knows.
	freeingTime = 5 * time.Second
)

// move is that of a replica to another worker.
type move struct {
	from replicaID
	to   string
}

// share is what a worker will have after the moves that are planned.
type share struct {
	member

	stored, free int64
}

func (s *share) use(more int64) float64 {
	return float64(s.stored+more) / float64(s.disk.GetCapacityBytes())
}

func (s *share) takes(bytes int64) bool { return s.keepsSpace(s.free - bytes) }

// keepsSpace reports whether a move may leave a worker with so much. What a backup retains is not counted as
// use, and a move does not free it.
func (m member) keepsSpace(free int64) bool {
	return float64(free) >= maxSpread*float64(m.disk.GetCapacityBytes())
}

// balance plans one round.
type balance struct {
	view    *view
	shares  map[string]*share
	targets []*share
	moves   []task
}

// newBalance returns nil if the workers are even.
func newBalance(v *view, counts *api.NativeHealth) *balance {
	b, fullest := &balance{view: v, shares: make(map[string]*share)}, 0.0
	for _, w := range counts.GetWorkers() {
		if m := v.members[w.GetWorker()]; m.fit() && m.disk.GetCapacityBytes() > 0 {
			s := &share{member: m, stored: w.GetBytes(), free: m.disk.GetFreeBytes()}
			b.shares[m.ID], fullest = s, max(fullest, s.use(0))
		}
	}
	for _, s := range b.shares {
		if fullest-s.use(0) > maxSpread && s.takes(0) {
			b.targets = append(b.targets, s)
		}
	}
	if len(b.targets) == 0 {
		return nil
	}
	return b
}

// rounds says which surveys plan moves.
type rounds struct {
	exact  bool // the counts of the last survey are
	moving bool // when this one began
}

// begin returns the balance of a survey; nil if that plans nothing.
func (r *rounds) begin(v *view, last *api.NativeHealth, moving bool) *balance {
	if r.moving = moving; moving || !r.exact {
		return nil
	}
	return newBalance(v, last)
}

// end returns the moves of a survey, and whether another one is needed.
func (r *rounds) end(b *balance, v *view, counts *api.NativeHealth) (moves []task, again bool) {
	if b != nil {
		moves = b.moves
	}
	r.exact = !r.moving && len(moves) == 0
	return moves, !r.exact || b == nil && newBalance(v, counts) != nil
}

// movable reports whether a segment is sealed, and has only replicas that are good and needed.
func movable(s *api.TreeSegment, n needs) bool {
	return s.GetHolder() == 0 && s.GetLive() > 0 && !n.sparse && len(n.staying) == len(s.GetReplicas())
}

// mayMove reports whether a worker could take the place of a replica, without the loss of a failure domain.
func (v *view) mayMove(s *api.TreeSegment, from *api.TreeReplica, to member) bool {
	return from.GetWorker() != to.ID && !slices.ContainsFunc(s.GetReplicas(), func(r *api.TreeReplica) bool {
		return r != from && v.members[r.GetWorker()].Domain == to.Domain
	})
}

// consider plans the move of a segment's replica that spans the widest gap, if any. The target does not
// become fuller than the source, so nothing moves back. b may be nil.
func (b *balance) consider(id uint64, s *api.TreeSegment, n needs, accepts func(segment uint64) bool) {
	if b == nil || len(b.moves) == maxMoves || !movable(s, n) || !accepts(id) {
		return
	}
	var best *api.TreeReplica
	var target *share
	widest := maxSpread
	for _, r := range s.GetReplicas() {
		from, bytes := b.shares[r.GetWorker()], r.GetLength()
		if from == nil {
			continue
		}
		for _, to := range b.targets {
			if gap := from.use(0) - to.use(0); gap > widest && to.use(bytes) <= from.use(-bytes) && to.takes(bytes) && b.view.mayMove(s, r, to.member) {
				best, target, widest = r, to, gap
			}
		}
	}
	if best != nil {
		b.shares[best.GetWorker()].stored -= best.GetLength()
		target.stored, target.free = target.stored+best.GetLength(), target.free-best.GetLength()
		b.moves = append(b.moves, task{segment: id, move: &move{from: idOf(best), to: target.ID}})
	}
}

// moveReplica copies a replica and then drops it, unless things have changed since that was planned. If it
// ends halfway, the next survey finds a surplus.
func (w *work) moveReplica(ctx context.Context, s *api.TreeSegment) error {
	v, isOld := w.current(), func(r *api.TreeReplica) bool { return idOf(r) == w.move.from }
	i := slices.IndexFunc(s.GetReplicas(), isOld)
	if i < 0 || !movable(s, v.assess(w.segment, s)) || !v.mayMove(s, s.GetReplicas()[i], v.members[w.move.to]) {
		return nil
	}
	old, had := s.GetReplicas()[i], len(s.GetReplicas())
	to, release := w.queue.reserve(ctx, v.sources(w.segment, s), nil, func(m member) bool {
		return m.ID == w.move.to && m.keepsSpace(m.disk.GetFreeBytes()-old.GetLength())
	})
	if release == nil {
		return nil
	}
	noteFreeing := func() { w.freedByNs.Store(time.Now().Add(freeingTime).UnixNano()) }
	noteFreeing()
	defer noteFreeing()
	err := w.copyTo(ctx, to, s, old.GetShard(), &w.rebalanced)
	if release(); err != nil {
		_ = w.repair(ctx) // drops the attempt. A task of its own would succeed, and end the backoff
		return err
	}
	if s, err = w.load(); err != nil || !slices.ContainsFunc(s.GetReplicas(), isOld) {
		return err
	}
	s.Replicas = slices.DeleteFunc(s.GetReplicas(), isOld)
	if n := w.current().assess(w.segment, s); len(n.staying) >= had {
		return w.drop(ctx, s, needs{staying: n.staying, surplus: []*api.TreeReplica{old}}, true)
	}
	return nil
}

package tree

import (
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/size"
)

// Good reports whether a replica has all that counts of its segment, or of its shard, as far as
// anybody knows.
func Good(s *api.TreeSegment, r *api.TreeReplica) bool {
	if r.GetShard() != 0 {
		return !r.GetDamaged() && Encoded(s) && r.GetLength() >= block.ShardFile(s.GetEncoding().GetLength())
	}
	return !r.GetDamaged() && r.GetLength() >= s.GetLength()
}

// countGood counts shards with the same number once.
func countGood(s *api.TreeSegment) (n uint32) {
	var seen [block.Shards + 1]bool
	for _, r := range s.GetReplicas() {
		if Good(s, r) && !seen[r.GetShard()] {
			n, seen[r.GetShard()] = n+1, r.GetShard() != 0
		}
	}
	return n
}

func (c *change) changeReplicas(op *api.TreeReplicas) error {
	id, s := op.GetSegment(), c.Segment(op.GetSegment())
	switch {
	case s == nil:
		return errs.Errorf(errs.NotFound, "segment %d was freed", id)
	case s.GetHolder() != 0 && len(op.GetDrop()) > 0, IsInline(s), len(op.GetAdd()) > maxID:
		return errs.Errorf(errs.Invalid, "segment %d is held or inline, or the worker's ID is too long", id)
	case op.GetAdd() != "" && (Encoded(s) != (op.GetShard() != 0) || op.GetShard() > block.Shards):
		return errs.Errorf(errs.Stale, "the layout of segment %d has no shard %d", id, op.GetShard())
	case op.GetAdd() != "":
		c.result.Id = c.nextNumber()
		s.Replicas = append(s.Replicas, &api.TreeReplica{Worker: op.GetAdd(), Id: c.result.GetId(), Shard: op.GetShard()})
	}
	if found := op.GetVerified(); found != nil && !noteVerified(s, found) {
		return errs.Errorf(errs.NotFound, "replica %d of segment %d was dropped", found.GetId(), id)
	}
	before := countGood(s)
	s.Replicas = slices.DeleteFunc(s.GetReplicas(), func(r *api.TreeReplica) bool {
		dropped := slices.ContainsFunc(op.GetDrop(), func(d *api.TreeReplica) bool { return same(r, d) })
		if dropped {
			c.bury(r)
		}
		return dropped
	})
	if left := countGood(s); left < op.GetKeep() || left < before && (left == 0 || Encoded(s)) {
		return errs.Errorf(errs.Busy, "segment %d would have %d good replicas left", id, left)
	}
	c.saveSegment(id, s)
	return nil
}

// noteVerified reports whether the segment has the replica.
func noteVerified(s *api.TreeSegment, found *api.TreeReplica) bool {
	i := slices.IndexFunc(s.GetReplicas(), func(r *api.TreeReplica) bool { return same(r, found) })
	if i < 0 {
		return false
	}
	if r := s.GetReplicas()[i]; found.GetDamaged() {
		r.Damaged = true
	} else if found.GetLength() >= r.GetLength() {
		r.Damaged, r.Length = false, found.GetLength()
	}
	return true
}

func same(a, b *api.TreeReplica) bool {
	return a.GetId() == b.GetId() && a.GetWorker() == b.GetWorker()
}

// ForgetWorker ends the sessions, and drops the replicas and tombstones, of a worker. It refuses
// one that has a replica of a segment of which no other worker has a good one, or the others
// have fewer than four good shards. Drafts that need it end instead, or their writers would wait forever.
func (t *Tx) ForgetWorker(worker string) error {
	return t.atomically(func() error { return t.forgetWorker(worker) })
}

func (t *Tx) forgetWorker(worker string) error {
	has := func(r *api.TreeReplica) bool { return r.GetWorker() == worker }
	t.endDraftsIn(func(s *api.TreeSegment) bool {
		had := len(s.GetReplicas())
		s.Replicas = slices.DeleteFunc(s.GetReplicas(), has)
		return len(s.GetReplicas()) < had && countGood(s) < needed(s)
	})
	var ids []uint64
	var only int64
	for id, s := range t.Segments(0) {
		if slices.ContainsFunc(s.GetReplicas(), has) {
			if ids, s.Replicas = append(ids, id), slices.DeleteFunc(s.GetReplicas(), has); countGood(s) < needed(s) {
				only += s.GetLive()
			}
		}
	}
	if only > 0 {
		return errs.Errorf(errs.Busy, "it has the only copy of %v of native files, or a shard that they cannot spare", size.Bytes(only)).
			WithHint("start it again and drain it; if its disk is lost, remove the files that `millrace fsck` names")
	}
	for _, id := range ids {
		s := t.Segment(id)
		s.Replicas = slices.DeleteFunc(s.GetReplicas(), has)
		t.saveSegment(id, s)
	}
	t.endSessionsOf(func(id string) bool { return id == worker })
	t.forgetTombstones(worker)
	return nil
}

package tree

import (
	"cmp"
	"iter"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
)

// MaxAllocated bounds the segments that one operation makes.
const MaxAllocated = 64

// Segment returns a segment; nil if there is none.
func (t *Tx) Segment(id uint64) *api.TreeSegment {
	return t.withReplicas(id, load[api.TreeSegment](t, key(segments, id)))
}

// Segments yields the segments from one on.
func (t *Tx) Segments(from uint64) iter.Seq2[uint64, *api.TreeSegment] {
	return func(yield func(uint64, *api.TreeSegment) bool) {
		for rest, value := range t.scan(key(segments), string(encodeNumber(from))) {
			if id := number(rest); !yield(id, t.withReplicas(id, decode[api.TreeSegment](t, value))) {
				return
			}
		}
	}
}

// withReplicas completes a record that only names its worker.
func (t *Tx) withReplicas(id uint64, s *api.TreeSegment) *api.TreeSegment {
	if len(s.GetWorkers()) > 0 {
		for _, span := range t.SpansIn(id, 0, 0) {
			s.Length = max(s.GetLength(), span.Reach())
		}
		s.Replicas = []*api.TreeReplica{{Worker: s.GetWorkers()[0], Id: id, Length: s.GetLength()}}
		s.Workers, s.Written = nil, s.GetLength()
	}
	return s
}

func (c *change) changeSegments(op *api.TreeSegments) error {
	session := c.op.GetStamp().GetSession()
	worker := c.Session(session).GetWorker()
	switch {
	case worker == "" || op.GetAllocate() > MaxAllocated:
		return refuse(errs.Invalid, "only workers have segments, and get up to %d at a time", MaxAllocated)
	case op.GetAllocate() > 0 && c.Volume(c.op.GetVolume()) == nil:
		return errUnbound
	}
	c.result.Id = c.Counter() + 1
	for i := range int(op.GetAllocate()) {
		workers := []string{worker}
		if i < len(op.GetSecondaries()) {
			workers = append(workers, op.GetSecondaries()[i].GetWorkers()...)
		}
		c.allocate(session, workers, op.GetQuorum())
	}
	c.noteSynced(op.GetSynced())
	for _, move := range op.GetMoves() {
		if err := c.move(move); err != nil {
			return err
		}
	}
	for _, id := range op.GetSeal() {
		c.seal(session, id)
	}
	for _, id := range op.GetDeleted() {
		c.delete(tombstoneKey(worker, id))
	}
	return nil
}

func (c *change) allocate(session uint64, workers []string, quorum uint32) {
	id, s := c.nextNumber(), &api.TreeSegment{Volume: c.op.GetVolume(), Holder: session, Quorum: quorum, Open: true}
	for _, worker := range workers {
		s.Replicas = append(s.Replicas, &api.TreeReplica{Worker: worker, Id: id})
	}
	c.save(key(segments, id), s)
	c.put(key(holds, session, id), nil)
}

// noteSynced takes what a primary says of the segments that it holds. Its reports may overtake
// each other, so nothing shrinks or opens again.
func (c *change) noteSynced(reports []*api.TreeSynced) {
	for _, report := range reports {
		id, s := report.GetSegment(), c.Segment(report.GetSegment())
		if s.GetHolder() == 0 || s.GetHolder() != c.op.GetStamp().GetSession() {
			continue
		}
		for _, r := range s.GetReplicas() {
			if r.GetId() == id {
				r.Length = max(r.GetLength(), report.GetLengths()[r.GetWorker()])
			}
		}
		s.Written, s.Open = max(s.GetWritten(), report.GetWritten()), s.GetOpen() && !report.GetClosed()
		c.saveSegment(id, s)
	}
}

// extend has a segment count the bytes of a span, if a quorum has synced them.
func extend(s *api.TreeSegment, span block.Span) error {
	reach, synced, intact := span.Reach(), uint32(0), false
	for _, r := range s.GetReplicas() {
		if s.GetQuorum() == 0 { // its commits say nothing of replicas; see FORMAT.md
			r.Length = max(r.GetLength(), reach)
		}
		if r.GetId() == span.Segment && r.GetLength() >= reach {
			synced, intact = synced+1, intact || !r.GetDamaged()
		}
	}
	if synced > 0 && !intact {
		return refuse(errs.Unknown, "all replicas of segment %d were damaged or lost since they were written", span.Segment).
			WithHint("write the file again")
	}
	if synced < s.GetQuorum() {
		return refuse(errs.Unknown, "segment %d is synced on %d workers of the cluster, and needs %d", span.Segment, synced, s.GetQuorum()).
			WithHint("write the file again")
	}
	s.Length, s.Live = max(s.GetLength(), reach), s.GetLive()+span.Length
	return nil
}

// seal ends a session's hold on a segment, if it has one.
func (t *Tx) seal(session, id uint64) {
	if s := t.Segment(id); s.GetHolder() == session {
		t.delete(key(holds, session, id))
		s.Holder, s.Open = 0, false
		t.saveSegment(id, s)
	}
}

func (t *Tx) addLive(id uint64, bytes int64) {
	s := cmp.Or(t.Segment(id), &api.TreeSegment{})
	if s.Live += bytes; s.GetLive() < 0 {
		t.check(refuse(errs.Corrupt, "segment %d is missing, or has more extents than it counts", id))
	}
	t.saveSegment(id, s)
}

// saveSegment saves a segment, or buries its replicas if nothing needs it any more.
func (t *Tx) saveSegment(id uint64, s *api.TreeSegment) {
	if s.GetHolder() != 0 || s.GetLive() > 0 {
		t.save(key(segments, id), s)
		return
	}
	t.delete(key(segments, id))
	for _, r := range s.GetReplicas() {
		t.bury(r)
	}
}

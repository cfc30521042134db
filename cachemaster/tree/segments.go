package tree

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"millrace/api"
	"millrace/api/wire"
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
		return errs.Errorf(errs.Invalid, "only workers have segments, and get up to %d at a time", MaxAllocated)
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
	if err := c.moveAll(op.GetMoves()); err != nil {
		return err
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
		if !c.isHolder(s) {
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

// checkQuorums refuses extents that too few undamaged replicas have synced, and inline ones that cannot be taken.
// The result names their segments, so that the primary can write them again. What else is wrong with them, insert finds.
func (c *change) checkQuorums(extents []*api.TreeExtent) error {
	reach := make(map[uint64]int64)
	for _, e := range extents {
		if span := wire.ToSpan(e); span.Valid() {
			reach[span.Segment] = max(reach[span.Segment], span.Reach())
		}
	}
	for _, id := range slices.Sorted(maps.Keys(reach)) {
		s, synced := c.Segment(id), uint32(0)
		for _, r := range s.GetReplicas() {
			if r.GetId() == id && r.GetLength() >= reach[id] && !r.GetDamaged() {
				synced++
			}
		}
		if c.isHolder(s) && synced < s.GetQuorum() || id == block.InlineSegment && !c.takesInline(extents) {
			c.result.Rewrite = append(c.result.Rewrite, id)
		}
	}
	if lost := c.result.GetRewrite(); len(lost) > 0 {
		return errs.Errorf(errs.Unknown, "too few replicas of segment %d are synced and undamaged", lost[0])
	}
	return nil
}

// isHolder reports whether the operation's session holds a segment.
func (c *change) isHolder(s *api.TreeSegment) bool {
	return s.GetHolder() != 0 && s.GetHolder() == c.op.GetStamp().GetSession()
}

// extend has a segment count the bytes of a span.
func extend(s *api.TreeSegment, span block.Span) {
	s.Length, s.Live = max(s.GetLength(), span.Reach()), s.GetLive()+span.Length
	if s.GetQuorum() == 0 && len(s.GetReplicas()) > 0 { // its commits say nothing of replicas; see FORMAT.md
		s.Replicas[0].Length = max(s.GetReplicas()[0].GetLength(), s.GetLength())
	}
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
		t.check(errs.Errorf(errs.Corrupt, "segment %d is missing, or has more extents than it counts", id))
	}
	if bytes < 0 {
		t.noteChange(s)
	}
	t.saveSegment(id, s)
}

// noteChange puts off the encoding of a segment.
func (t *Tx) noteChange(s *api.TreeSegment) { s.ChangedNs = max(s.GetChangedNs(), t.changedNs) }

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
	if IsInline(s) {
		t.forgetInline(id)
	}
}

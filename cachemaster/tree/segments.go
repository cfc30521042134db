package tree

import (
	"slices"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/size"
)

// maxAllocated bounds the segments that one operation makes.
const maxAllocated = 64

// Segment returns a segment; nil if there is none.
func (t *Tx) Segment(id uint64) *api.TreeSegment { return load[api.TreeSegment](t, key(segments, id)) }

func (c *change) changeSegments(op *api.TreeSegments) error {
	session := c.op.GetStamp().GetSession()
	worker := c.Session(session).GetWorker()
	switch {
	case worker == "" || op.GetAllocate() > maxAllocated:
		return refuse(errs.Invalid, "only workers have segments, and get up to %d at a time", maxAllocated)
	case op.GetAllocate() > 0 && c.Volume(c.op.GetVolume()) == nil:
		return errUnbound
	}
	c.result.Id = c.Counter() + 1
	for range op.GetAllocate() {
		id := c.nextNumber()
		c.save(key(segments, id), &api.TreeSegment{Volume: c.op.GetVolume(), Workers: []string{worker}, Holder: session})
		c.put(key(holds, session, id), nil)
	}
	for _, id := range op.GetSeal() {
		c.seal(session, id)
	}
	for _, id := range op.GetDeleted() {
		c.delete(tombstoneKey(worker, id))
	}
	return nil
}

// seal ends a session's hold on a segment, if it has one.
func (t *Tx) seal(session, id uint64) {
	if s := t.Segment(id); s.GetHolder() == session {
		t.delete(key(holds, session, id))
		s.Holder = 0
		t.saveSegment(id, s)
	}
}

func (t *Tx) addLive(id uint64, bytes int64) {
	s := need[api.TreeSegment](t, key(segments, id))
	s.Live += bytes
	t.saveSegment(id, s)
}

// saveSegment saves a segment, or its tombstones if nothing needs it any more.
func (t *Tx) saveSegment(id uint64, s *api.TreeSegment) {
	if s.GetHolder() != 0 || s.GetLive() > 0 {
		t.save(key(segments, id), s)
		return
	}
	t.delete(key(segments, id))
	for _, worker := range s.GetWorkers() {
		t.put(tombstoneKey(worker, id), nil)
	}
}

func tombstonesKey(worker string) string { return key(tombstones) + worker + "\x00" }

func tombstoneKey(worker string, id uint64) string {
	return tombstonesKey(worker) + string(encodeNumber(id))
}

// Tombstones returns up to limit segments that a worker is to delete.
func (t *Tx) Tombstones(worker string, limit int) (ids []uint64) {
	for _, rest := range t.rests(tombstonesKey(worker), limit) {
		ids = append(ids, number(rest))
	}
	return ids
}

// ForgetWorker ends the sessions and drops the tombstones of a worker that has no bytes of files.
func (t *Tx) ForgetWorker(worker string) error {
	var live int64
	for _, value := range t.scan(key(segments), "") {
		if s := decode[api.TreeSegment](t, value); slices.Contains(s.GetWorkers(), worker) {
			live += s.GetLive()
		}
	}
	if live > 0 {
		return refuse(errs.Busy, "it has the only copy of %v of native files", size.Bytes(live)).
			WithHint("start it again and drain it, then write those files anew or remove them")
	}
	for _, id := range t.Sessions() {
		if t.Session(id).GetWorker() == worker {
			t.endSession(id)
		}
	}
	for _, id := range t.Tombstones(worker, unlimited) {
		t.delete(tombstoneKey(worker, id))
	}
	return nil
}

package tree

import (
	"strings"

	"millrace/api"
	"millrace/internal/errs"
)

// maxOutstanding bounds how far the numbers of a session's stamps may be above their floor.
const maxOutstanding = 1 << 20

// Session returns a session; nil if it has ended.
func (t *Tx) Session(id uint64) *api.TreeSession { return load[api.TreeSession](t, key(sessions, id)) }

// Sessions returns the IDs of all sessions.
func (t *Tx) Sessions() (ids []uint64) {
	for rest := range t.scan(key(sessions), "") {
		ids = append(ids, number(rest))
	}
	return ids
}

func (c *change) openSession(s *api.TreeSession) error {
	if worker := s.GetWorker(); len(worker) > maxID || strings.Contains(worker, "\x00") {
		return errs.Errorf(errs.Invalid, "the ID of a worker has up to %d bytes, none of them NUL", maxID)
	}
	c.result.Id = c.nextNumber()
	c.save(key(sessions, c.result.GetId()), s)
	return nil
}

// endSession seals the segments of a session, ends its locks and pending truncations, and forgets it.
func (t *Tx) endSession(id uint64) {
	t.dropLocksOf(id)
	t.lapseTruncationsOf(id)
	for _, rest := range t.rests(key(holds, id), unlimited) {
		t.seal(id, number(rest))
	}
	if t.ExpiredSession(id) == nil {
		t.forgetOutcomes(id)
	}
	t.delete(key(sessions, id))
}

func (t *Tx) forgetOutcomes(session uint64) {
	for _, rest := range t.rests(key(outcomes, session), unlimited) {
		t.delete(key(outcomes, session) + rest)
	}
}

// Applied reports whether the change with a stamp has an outcome.
func (t *Tx) Applied(stamp *api.Stamp) bool {
	return t.get(key(outcomes, stamp.GetSession(), stamp.GetNumber())) != nil
}

func (t *Tx) endSessionsOf(workers func(id string) bool) {
	for _, id := range t.Sessions() {
		if workers(t.Session(id).GetWorker()) {
			t.endSession(id)
		}
	}
}

// stampOutcome is earlierOutcome for a change with a stamp. It forgets the outcomes below the
// stamp's floor.
func (t *Tx) stampOutcome(op *api.TreeOp) (outcomeKey string, _ *api.TreeResult) {
	stamp := op.GetStamp()
	id, s := stamp.GetSession(), t.Session(stamp.GetSession())
	switch n := stamp.GetNumber(); {
	case s == nil:
		return "", t.expiredOutcome(op)
	case n < max(s.GetFloor(), stamp.GetFloor()) || n-stamp.GetFloor() > maxOutstanding:
		return "", failed(errs.Errorf(errs.Busy, "change %d of session %d was given up, or is too far ahead of those that wait", n, id))
	}
	if stamp.GetFloor() > s.GetFloor() {
		var old []uint64
		for rest := range t.scan(key(outcomes, id), string(encodeNumber(s.GetFloor()))) {
			if number(rest) >= stamp.GetFloor() {
				break
			}
			old = append(old, number(rest))
		}
		for _, n := range old {
			t.delete(key(outcomes, id, n))
		}
		s.Floor = stamp.GetFloor()
		t.save(key(sessions, id), s)
	}
	outcomeKey = key(outcomes, id, stamp.GetNumber())
	return outcomeKey, load[api.TreeResult](t, outcomeKey)
}

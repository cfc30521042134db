package tree

import (
	"cmp"

	"millrace/api"
)

// The outcomes of a client's changes outlast its expired session by DraftTTL. So a client that was paused or cut
// off in the middle of a change learns whether that was made.

// ExpiredSession returns a session that has expired lately; else nil.
func (t *Tx) ExpiredSession(id uint64) *api.TreeSession {
	return load[api.TreeSession](t, key(expired, id))
}

func (c *change) expireSession(id uint64) {
	if s := c.Session(id); s != nil && s.GetWorker() == "" {
		s.ExpiredNs = c.now
		c.save(key(expired, id), s)
	}
	c.endSession(id)
}

// expiredOutcome answers a change whose session has ended. So has any lock that it had set.
func (t *Tx) expiredOutcome(op *api.TreeOp) *api.TreeResult {
	id, n := op.GetStamp().GetSession(), op.GetStamp().GetNumber()
	if s := t.ExpiredSession(id); s == nil || n < s.GetFloor() || op.GetLock() != nil {
		return &api.TreeResult{Expired: true}
	}
	return cmp.Or(load[api.TreeResult](t, key(outcomes, id, n)), &api.TreeResult{Expired: true, NeverMade: true})
}

// OldSessions returns some of the expired sessions that a purge would forget.
func (t *Tx) OldSessions(nowNs int64) (ids []uint64) {
	for rest, value := range t.scan(key(expired), "") {
		if nowNs-decode[api.TreeSession](t, value).GetExpiredNs() > int64(DraftTTL) {
			if ids = append(ids, number(rest)); len(ids) == purgeBudget {
				break
			}
		}
	}
	return ids
}

func (c *change) forgetSessions(ids []uint64) {
	for _, id := range ids {
		c.forgetOutcomes(id)
		c.delete(key(expired, id))
	}
}

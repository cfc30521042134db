package native

import (
	"context"
	"errors"
	"slices"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/tree"
	"millrace/internal/session"
)

const (
	// leaseTicks is how many renewals a session may miss. Ticks are counted, not time, so that a
	// leader that was paused blames nobody.
	leaseTicks = int(session.Lease / session.RenewEvery)
	// graceTicks is for how long every removal stays: a reader who has just opened it may have no
	// session yet.
	graceTicks = 4
	// maxPurged bounds the removals of one operation.
	maxPurged = 1024
)

// Run ends the sessions whose leases have run out, and frees what was removed or abandoned, until ctx ends.
// This master leads.
func (s *Service) Run(ctx context.Context) {
	defer s.leases.forget()
	defer s.DirLeases.Reset()
	defer s.use.setCensus(nil)
	var past ticks
	for failing := false; await.Sleep(ctx, s.Clock, session.RenewEvery) == nil; {
		if !s.treesInUse() {
			continue
		}
		s.DirLeases.Sweep()
		err := s.tick(ctx, &past)
		if err != nil && !failing && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "removed native files are not freed; retrying", "error", err)
		}
		failing = err != nil
	}
}

// ticks is what the leader remembers of its last ones.
type ticks struct {
	counters [graceTicks + 1]uint64 // the oldest first
	unheld   unheld
	count    int
}

func (s *Service) tick(ctx context.Context, past *ticks) error {
	if s.History.Evidence() != "" { // nobody can renew, so the leases begin anew afterwards, as under a new leader
		s.leases.forget()
		s.use.setCensus(nil)
		*past = ticks{}
		return nil
	}
	counters := past.counters[:]
	var c census
	var restored bool
	err := s.Store.Trees(func(t *tree.Tx) error {
		counters[copy(counters, counters[1:])] = t.Counter()
		c, restored = s.leases.tick(t, counters[0]), t.Restored()
		past.unheld = past.unheld.tick(t, c.open)
		return nil
	})
	if err == nil && restored {
		err = s.NoteBackup(ctx)
	}
	if err != nil {
		return err
	}
	s.use.setCensus(&c)
	for _, id := range c.expired {
		if err := s.expireSession(ctx, id); err != nil {
			return err
		}
		s.Log.InfoContext(ctx, "a session has expired", "session", id)
	}
	if !c.workers { // nobody could have touched a savepoint
		past.count = 0
	}
	if past.count++; past.count%expiryTicks == 0 {
		err = s.expireDrafts(ctx)
	}
	return errors.Join(err, s.purge(ctx, c), s.removeAbandoned(ctx, past.unheld))
}

// census is what the leases say at one tick.
type census struct {
	expired []uint64
	workers bool            // any has a session
	horizon uint64          // the last removal that all clients know of
	open    map[uint64]bool // inodes and contents
}

// tick ages the leases of all sessions, and drops those of others.
func (l *leases) tick(t *tree.Tx, horizon uint64) census {
	l.mu.Lock()
	defer l.mu.Unlock()
	c, ids := census{horizon: horizon, open: make(map[uint64]bool)}, t.Sessions()
	for id := range l.all {
		if _, exists := slices.BinarySearch(ids, id); !exists {
			delete(l.all, id)
		}
	}
	for _, id := range ids {
		one := l.all[id]
		if one == nil {
			one = l.of(id, t.Session(id))
		}
		c.workers = c.workers || one.worker
		if one.missed++; one.missed > leaseTicks {
			c.expired = append(c.expired, id)
		} else if !one.worker {
			c.horizon = min(c.horizon, one.knows)
			for _, open := range one.open {
				c.open[open] = true
			}
		}
	}
	return c
}

func (l *leases) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = nil
}

// purge frees the removals up to the horizon that nobody has open.
func (s *Service) purge(ctx context.Context, c census) error {
	for from, stalled := uint64(0), s.DirLeases.Stalled(); ; stalled = false { // an empty one does for that
		op, due := &api.TreePurge{BackupsBeforeNs: s.Clock.Now().Add(-s.BackupKeep).UnixNano()}, false
		err := s.Store.Trees(func(t *tree.Tx) error {
			last := min(c.horizon, t.LastPurgeable())
			for removal, id := range t.Removals(from) {
				if removal > last || len(op.GetRemovals()) == maxPurged {
					break
				}
				if !c.open[id] && !t.Needs(id) {
					op.Removals = append(op.Removals, removal)
				}
			}
			now := s.Clock.Now().UnixNano()
			due = len(op.GetRemovals()) > 0 || t.HasOldRequests(now) || len(t.DueKept(now)) > 0 || t.RetainsFor(op.GetBackupsBeforeNs())
			return nil
		})
		if err != nil || !due && !stalled {
			return err
		}
		if _, err := s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_Purge{Purge: op}}); err != nil {
			return err
		}
		if len(op.GetRemovals()) > 0 {
			from = op.GetRemovals()[0] // one operation may not have freed all of them
		}
	}
}

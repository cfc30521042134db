package tier

import (
	"slices"
	"time"
)

// seconds is a time since the store was opened, or a span of it. 0 is before all reads.
type seconds = int32

const (
	// staleAfter is how long a replica may go unread before any file can take its place.
	staleAfter seconds = 24 * 60 * 60
	// ownedIdle is how long owned data must be unread before an optional replica may evict it.
	ownedIdle seconds = 60 * 60
	// touchLag is how late clients report what they read through descriptors.
	touchLag seconds = 2
	// Optional replicas leave one part in headroomShare of a directory free: for those that are admitted
	// and not yet written, and so that they do not refill each gap that an eviction leaves.
	headroomShare = 64
)

func (s *Store) now() seconds { return seconds(time.Since(s.opened)/time.Second) + 1 }

// touch notes a hit. The lock of the unit's part is held.
func (d *dir) touch(u *unit) {
	u.used.Store(d.store.now())
	d.orderOf(u).touch(u)
}

// NoteRead says that a program of this host begins to read f, an optional replica. That decides
// what may be evicted for it until its next read. Reads within the same second count as one.
func (s *Store) NoteRead(f File) {
	now := s.now()
	since, counted := s.candidateReads.add(f.ID, now)
	if !counted {
		return
	}
	c, n := contest{id: f.ID, since: since, now: now}, s.needOf(f)
	for _, d := range n.dirs {
		if before := d.judge(c, n); before > 0 {
			s.candidateReads.allow(f.ID, before)
			return
		}
	}
}

// judge returns before when a unit must have been read last to be evicted for a candidate; 0 if none is.
func (d *dir) judge(c contest, n need) seconds {
	before := c.since - touchLag
	switch {
	case d.replicas.losesTo(c, before):
		return before
	case d.shareHas(n.share) && d.queue.losesTo(c, min(before, c.now-ownedIdle)):
		return before
	case d.replicas.nextIdle(c.now-staleAfter, 1) != nil:
		return c.now - staleAfter
	}
	return 0
}

// AdmitsReplica reports whether f, an optional replica, should be filled: the rest of it fits into free
// space, or NoteRead has let it replace other files. Nothing is reserved or evicted.
func (s *Store) AdmitsReplica(f File) bool {
	n, before := s.needOf(f), s.candidateReads.allowed(f.ID)
	return slices.ContainsFunc(n.dirs, func(d *dir) bool {
		if !d.shareHas(n.share) {
			return d.replicas.nextIdle(before, searchStep) != nil
		}
		return d.hasFree(n.bytes) || d.nextIdle(before) != nil
	})
}

// need is what it takes to complete an optional replica.
type need struct {
	bytes, share int64  // of the disk, and of the replicas' share
	dirs         []*dir // that could have it
}

func (s *Store) needOf(f File) need {
	if f.Piecewise && !s.evictsByBlock(f) || s.Admits(f, "") != nil {
		return need{}
	}
	n := need{bytes: f.Length, share: f.Length}
	if p := s.lookup(f.ID); p != nil {
		p.mu.Lock()
		if d := s.dirOf(p); d != nil && !p.has(partDead) {
			n = p.need()
			n.dirs = []*dir{d}
		}
		p.mu.Unlock()
	}
	if n.dirs == nil {
		n.dirs = s.forEviction(f.Length)
	}
	n.dirs = slices.DeleteFunc(n.dirs, func(d *dir) bool {
		return d.failure() != nil || d.unproven.full() || f.Length > d.replicaLimit()
	})
	return n
}

// need takes no longer for a larger file, since a block that was begun counts as complete. p.mu is held.
func (p *part) need() need {
	if !p.has(partByBlock) {
		return need{bytes: p.length - p.cachedBytes()}
	}
	g := p.geometry()
	absent := (g.Blocks() - int64(len(p.set.blocks))) * g.BlockSize
	if last := g.Blocks() - 1; p.set.blocks[uint32(last)] == nil {
		absent -= g.BlockSize - g.Block(last).Length
	}
	n := need{bytes: absent}
	if !p.isReplica() {
		n.share = absent
	}
	return n
}

// hasFree reports whether an optional replica fits without an eviction.
func (d *dir) hasFree(bytes int64) bool {
	st := d.ledger.state()
	return st.used+bytes+d.index.Chunk+st.limit/headroomShare <= st.limit && st.inodes < st.inodeLimit
}

// nextIdle returns a unit that an optional replica may evict, or nil.
func (d *dir) nextIdle(before seconds) *unit {
	if u := d.replicas.nextIdle(before, searchStep); u != nil {
		return u
	}
	u := d.queue.nextIdle(min(before, d.store.now()-ownedIdle), searchStep)
	if u != nil && u.state.Load()&d.store.claims.held.Load() != 0 {
		d.queue.pass(u)
		return nil
	}
	return u
}

// tried returns u, which may be nil, and moves the hand past it, since its eviction may be refused.
func (d *dir) tried(u *unit) *unit {
	if u != nil {
		d.orderOf(u).pass(u)
	}
	return u
}

// spaceIn returns what charges d for the reservation, and evicts what that may evict.
func (r *Reservation) spaceIn(d *dir) func(bytes, inodes int64) error {
	if !r.optional {
		return d.spaceFor(r.claim)
	}
	before := r.s.candidateReads.allowed(r.p.id)
	return func(bytes, inodes int64) error {
		return d.makeSpaceBy(bytes, inodes, func(int) *unit { return d.tried(d.nextIdle(before)) })
	}
}

// nextReplica returns a replica that the reservation may evict from the share of d, or nil.
func (r *Reservation) nextReplica(d *dir) *unit {
	if r.optional {
		return d.tried(d.replicas.nextIdle(r.s.candidateReads.allowed(r.p.id), searchStep))
	}
	return d.replicas.nextToEvict()
}

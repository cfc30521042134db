package tier

import (
	"slices"
	"time"

	"millrace/block"
)

// seconds is a time since the store was opened, or a span of it. 0 is before all reads.
type seconds = int32

const (
	// staleAfter is how long a replica may go unread before any wanted one can take its place.
	staleAfter seconds = 24 * 60 * 60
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

// NoteRead says that a program of this host has read f, an optional replica, from other hosts. Until
// the next such read, that decides whether it is admitted, and what may be evicted for it.
func (s *Store) NoteRead(f File) {
	if s.Has(f.ID, f.Geometry().Whole()) { // its reader has not asked
		return
	}
	now, room := s.now(), int64(0)
	for _, d := range s.current() {
		room += d.replicaLimit()
	}
	if since, evidence := s.candidateReads.add(f, now, room); evidence {
		s.want(f, contest{id: f.ID, since: since, now: now})
	}
}

// NoteShared says that several hosts are reading f at once, which is evidence for a copy. It reports
// whether that is news.
func (s *Store) NoteShared(f File) (isNew bool) {
	if isNew = s.candidateReads.share(f.ID, s.now()); isNew {
		s.want(f, contest{id: f.ID, now: s.now()})
	}
	return isNew
}

func (s *Store) hasReplicaOf(id block.FileID) bool {
	p := s.lookup(id)
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	found := false
	p.all(func(u *unit) { found = found || u.isReplica() && u.count() > 0 })
	return found
}

func (s *Store) want(f File, c contest) {
	var before seconds
	for _, d := range s.needOf(f).dirs {
		if before = d.judge(c); before > 0 {
			break
		}
	}
	s.candidateReads.want(f.ID, before)
}

// judge returns before when a replica must have been read last to be evicted for a candidate; 0 if none is.
func (d *dir) judge(c contest) seconds {
	switch before := c.since - touchLag; {
	case d.replicas.losesTo(c, before):
		return before
	case d.replicas.nextIdle(c.now-staleAfter, 1) != nil:
		return c.now - staleAfter
	}
	return 0
}

// AdmitsReplica reports whether f, an optional replica, should be filled: there is evidence for it or it
// was begun, and the rest of it fits into free space or may replace other replicas. Nothing is reserved or evicted.
func (s *Store) AdmitsReplica(f File) bool {
	before, wanted := s.candidateReads.wanted(f.ID)
	if !wanted {
		if !s.hasReplicaOf(f.ID) {
			return false
		}
		s.candidateReads.want(f.ID, 0) // saves the next read that search
	}
	n := s.needOf(f)
	return slices.ContainsFunc(n.dirs, func(d *dir) bool {
		return d.shareHas(n.share) && d.hasFree(n.bytes) || d.replicas.nextIdle(before, searchStep) != nil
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

// spaceIn returns what charges d for the reservation, and evicts what that may evict.
func (r *Reservation) spaceIn(d *dir) func(bytes, inodes int64) error {
	if !r.optional {
		return d.spaceFor(r.claim)
	}
	return func(bytes, inodes int64) error {
		return d.makeSpaceBy(bytes, inodes, func(int) *unit { return r.nextReplica(d) })
	}
}

// nextReplica returns a replica that the reservation may evict from d, or nil.
func (r *Reservation) nextReplica(d *dir) *unit {
	if !r.optional {
		return d.replicas.nextToEvict()
	}
	before, _ := r.s.candidateReads.wanted(r.p.id)
	u := d.replicas.nextIdle(before, searchStep)
	if u != nil {
		d.replicas.pass(u) // its eviction may be refused
	}
	return u
}

package tier

import (
	"fmt"
	"slices"
	"sync"

	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/rule"
)

// kept are the units of a directory that a rule pins. The code calls them kept, since a pin is
// what a handle has. They are in no eviction order, so that eviction never has to skip them.
// Each counts with its whole size from its first reservation on.
type kept struct {
	mu    sync.Mutex // taken before the lock of a policy
	list  unitList
	bytes int64
}

func (u *unit) isKept() bool { return u.state.Load()&unitKept != 0 }

// Pins reports whether a rule pins the path of a file.
func (s *Store) Pins(f File) bool {
	z := s.rules.now().zoneAt(f.MountID, f.Path)
	return z != nil && z.Pinned
}

// isPinned reports whether the current rules want p kept.
func (s *Store) isPinned(p *part) bool { return s.rules.now().zoneOf(p).pins(p) }

// pinnedBytesOf returns how many cached bytes of p the current rules want kept.
func (s *Store) pinnedBytesOf(p *part) int64 {
	if !s.isPinned(p) {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ownedBytes()
}

// Displaces returns the other version of a file that would lose its pin if f were cached.
func (s *Store) Displaces(f File) (pinned File, found bool) {
	if !s.Pins(f) {
		return File{}, false
	}
	for p := range s.paths.at(Place{f.MountID, f.Path}) {
		if p.id != f.ID && s.isPinned(p) {
			return p.asFile(), true
		}
	}
	return File{}, false
}

// pins reports whether the zone, which may be nil, wants p kept.
func (z *zone) pins(p *part) bool {
	return z != nil && z.Pinned && p.state.Load()&(unitReplica|unitSuperseded) == 0
}

func (d *dir) pinLimit() int64 {
	return int64(float64(max(d.ledger.state().limit, 0)) * d.cfg.PinShare)
}

func (d *dir) pinCharge(u *unit) int64 { return roundUp(u.size(), d.block) }

func (d *dir) pinnedBytes() int64 {
	d.kept.mu.Lock()
	defer d.kept.mu.Unlock()
	return d.kept.bytes
}

// overPinned reports whether the directory has shrunk below what is kept in it.
func (d *dir) overPinned() bool { return d.pinnedBytes() > d.pinLimit() }

// keep takes u out of the eviction order, and reports whether the share allows it.
// A replica is left alone. The lock of its part is held.
func (d *dir) keep(u *unit) bool {
	if u.isKept() || u.isReplica() {
		return true
	}
	limit := d.pinLimit()
	d.kept.mu.Lock()
	defer d.kept.mu.Unlock()
	if d.kept.bytes+d.pinCharge(u) > limit {
		return false
	}
	d.queue.remove(u)
	u.state.Or(unitKept)
	d.kept.list.push(u)
	d.countKept(u, 1)
	return true
}

// unkeep undoes keep. The lock of the part is held.
func (d *dir) unkeep(u *unit) {
	if !u.isKept() {
		return
	}
	d.kept.mu.Lock()
	defer d.kept.mu.Unlock()
	u.state.And(^unitKept)
	d.kept.list.remove(u)
	d.countKept(u, -1)
	if u.part.has(partLogged) && u.state.Load()&unitCharged != 0 {
		d.queue.add(u)
	}
}

func (d *dir) countKept(u *unit, sign int64) {
	d.kept.bytes += sign * d.pinCharge(u)
	if z := d.store.accountOf(u.part); z != nil {
		z.pinned.Add(sign * u.cachedBytes())
	}
}

// unlist takes a unit that goes off the list that it is on. The lock of its part is
// held.
func (d *dir) unlist(u *unit) {
	d.unkeep(u)
	d.orderOf(u).remove(u)
}

// repin keeps the units of p or lets them go, as a zone and the share say. p.mu is held.
func (s *Store) repin(p *part, z *zone) {
	d, pins := s.dirOf(p), z.pins(p)
	p.all(func(u *unit) {
		switch {
		case !pins || d.overPinned():
			d.unkeep(u)
		case u.count() > 0:
			d.keep(u)
		}
	})
}

// unkeepOthers lets the other versions of p's file go: their share is the new one's.
// Should nothing come of p, a review keeps them again.
func (s *Store) unkeepOthers(p *part) {
	for _, other := range s.paths.below(p.mountID, p.path()) {
		other.mu.Lock()
		if other.id != p.id && other.path() == p.path() && other.has(partIndexed) {
			s.repin(other, nil)
		}
		other.mu.Unlock()
	}
}

// placePinned is place for a file that a rule pins: it goes where the share has space.
// If there is none, a load is refused, and a read keeps the file as any other.
func (r *Reservation) placePinned() error {
	r.s.unkeepOthers(r.p)
	dirs := append(r.s.withSpace(r.p.length), r.s.forEviction(r.p.length)...)
	if r.medium != "" {
		dirs = r.s.onMedium(r.medium)
	} else if m := Medium(r.pinnedBy.Medium); r.s.HasMedium(m) {
		dirs = r.s.onMedium(m)
	}
	// All further blocks follow the first one, so space for them all is worth most.
	fitting := slices.DeleteFunc(slices.Clone(dirs), func(d *dir) bool { return d.pinnedBytes()+r.p.length > d.pinLimit() })
	must := r.mustKeep
	r.mustKeep = true
	err := r.placeIn(append(fitting, dirs...))
	if r.mustKeep = must; err == nil || must {
		return err
	}
	return r.place()
}

// mayKeep refuses a reservation that must be kept and does not fit into the share of
// d, before anything is evicted for it. p.mu is held.
func (r *Reservation) mayKeep(d *dir) error {
	if r.pinnedBy == nil || !r.mustKeep {
		return nil
	}
	var need int64
	r.p.each(r.first, r.end, func(u *unit) {
		if !u.isKept() {
			need += d.pinCharge(u)
		}
	})
	if need > 0 && d.pinnedBytes()+need > d.pinLimit() {
		return d.errPinShare(r.pinnedBy)
	}
	return nil
}

// keep keeps the units of a reservation in d, if a rule pins them. p.mu is held.
func (r *Reservation) keep(d *dir) (err error) {
	if r.pinnedBy == nil || r.p.has(partDead) || r.p.has(partIndexed) && !r.s.accountOf(r.p).pins(r.p) {
		return nil
	}
	r.p.each(r.first, r.end, func(u *unit) {
		if !d.keep(u) && r.mustKeep {
			err = d.errPinShare(r.pinnedBy)
		}
	})
	return err
}

// mayTakePinned refuses the move of a part that a rule pins, before it begins, if the
// share of d has no space for it.
func (d *dir) mayTakePinned(p *part) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	z := d.store.accountOf(p)
	if !z.pins(p) {
		return nil
	}
	var need int64
	p.all(func(u *unit) {
		if u.count() > 0 && !u.isReplica() {
			need += d.pinCharge(u)
		}
	})
	if d.pinnedBytes()+need > d.pinLimit() {
		return d.errPinShare(z)
	}
	return nil
}

func (d *dir) errPinShare(z *zone) error {
	return errs.E(errs.NoSpace, "", "", &RuleError{fmt.Sprintf(
		"%s pins more than %s may hold: pin_share = %v allows %v there, and %v are pinned; unpin something, raise pin_share, or add cache",
		z.Cite(rule.Pin), d.root, d.cfg.PinShare, size.Bytes(d.pinLimit()&^1023), size.Bytes(d.pinnedBytes()))})
}

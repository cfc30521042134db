package tier

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// claimSlots is how many claims are told apart in a unit's state; further ones
// share their bits.
const claimSlots = 5

// claimMask are the bits of all claims, held or not.
const claimMask = (1<<claimSlots - 1) * unitClaim

// It does not compile when the bits of claims reach those of the readings.
const _ = uint32(1<<hitsShift) - unitClaim<<claimSlots

const (
	// maxLost bounds what a claim remembers by name of what it lost, and
	// maxLostText the bytes of these names; the rest it counts.
	maxLost     = 10_000
	maxLostText = 4 << 20
	// fewClaimed is up to how many units of a slot are listed, so that the end
	// of a small job costs no walk over all that is cached.
	fewClaimed = 4096
	// vainPause is after how many times the duration of a search in vain the next
	// one may begin.
	vainPause = 20
)

// errClaimed is errInUse for load jobs.
var errClaimed = fmt.Errorf("%w: all that is cached is in use, or was loaded by running jobs", errs.NoSpace)

// Claim protects what one load job has loaded, or found in the cache. Fills for load jobs evict
// nothing that any job has claimed. Reads may, and the claim records what it lost. A claim is a
// bit in the state of a cached file, so it costs no memory per file. All methods are safe for
// concurrent use, and those of nil do nothing.
type Claim struct {
	s        *Store
	slot     int
	expected atomic.Pointer[map[Place]struct{}]

	// guarded by claims.mu
	vain     map[*dir]time.Time // no search there before this time: the last one found nothing
	within   map[Place]struct{} // where the job's files are, unless anywhere
	anywhere bool
	lost     map[lostUnit]lostPages
	text     int // bytes of the names in lost
	more     Lost
	released bool
}

// bit is what the units of the claim have in their state.
func (c *Claim) bit() uint32 { return unitClaim << c.slot }

// lostUnit names a unit that lost pages.
type lostUnit struct {
	file block.FileID
	page int64 // its first one
}

type lostPages struct {
	file       File
	first, end int64 // pages of the unit
	bytes      int64 // that were cached
}

// Lost is the part of a claim that is no longer cached.
type Lost struct {
	Files     []LostFile // in byte order of the path
	MoreFiles int64      // that are not named
	MoreBytes int64      // of those
}

// LostFile is a file of a claim that is not cached as it was.
type LostFile struct {
	ID      block.FileID
	MountID uint64
	Path    string
	Length  int64
	Bytes   int64 // that are missing
}

// claims are the claims of a store.
type claims struct {
	turn sync.Mutex // one claim begins at a time; taken before all other locks

	mu    sync.Mutex // a leaf
	slots [claimSlots]claimSlot
	held  atomic.Uint32 // the bits that somebody holds; changed under mu
}

// claimSlot is one bit of the units' states.
type claimSlot struct {
	holders []*Claim
	few     []*unit // all that have the bit, unless there are many
	many    bool    // all that is cached may have the bit, until it is cleared
}

// Claim begins a claim. Release must follow.
func (s *Store) Claim() *Claim {
	cs := &s.claims
	cs.turn.Lock()
	defer cs.turn.Unlock()
	slot, stale := cs.choose()
	if stale != 0 {
		s.clearClaims(stale)
	}
	c := &Claim{s: s, slot: slot, vain: map[*dir]time.Time{}, within: map[Place]struct{}{}, lost: map[lostUnit]lostPages{}}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.slots[slot].holders = append(cs.slots[slot].holders, c)
	cs.held.Or(c.bit())
	return c
}

// choose returns the slot for a new claim: one that nobody holds, rather a
// clean one, or the one that the fewest share. stale are the bits that are to
// be cleared before it is used.
func (cs *claims) choose() (slot int, stale uint32) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cost := func(s claimSlot) int {
		if s.many && len(s.holders) == 0 {
			return 1
		}
		return 2 * len(s.holders)
	}
	for i := range cs.slots {
		if cost(cs.slots[i]) < cost(cs.slots[slot]) {
			slot = i
		}
	}
	if cost(cs.slots[slot]) != 1 {
		return slot, 0
	}
	for i := range cs.slots { // one walk for all
		if s := &cs.slots[i]; s.many && len(s.holders) == 0 {
			stale |= unitClaim << i
			s.many = false
		}
	}
	return slot, stale
}

// clearClaims takes bits off all that is cached.
func (s *Store) clearClaims(bits uint32) {
	for p := range s.parts {
		p.mu.Lock()
		p.all(func(u *unit) { u.state.And(^bits) })
		p.mu.Unlock()
	}
}

// Release ends the claim. It is idempotent.
func (c *Claim) Release() {
	if c == nil {
		return
	}
	cs := &c.s.claims
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c.released {
		return
	}
	c.released, c.lost = true, nil
	slot := &cs.slots[c.slot]
	slot.holders = slices.DeleteFunc(slot.holders, func(o *Claim) bool { return o == c })
	if len(slot.holders) == 0 {
		for _, u := range slot.few {
			u.state.And(^c.bit())
		}
		slot.few = nil
		cs.held.And(^c.bit())
		for i := range cs.slots { // a search may find something now
			for _, other := range cs.slots[i].holders {
				clear(other.vain)
			}
		}
	}
}

// Claim claims what the handle pins, be it cached or about to be. Blocks that are replicas beside owned
// ones become owned.
func (h *Handle) Claim(c *Claim) {
	h.ownBlocks(c)
	if c == nil {
		return
	}
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	h.p.each(h.first, h.end, c.take)
}

func (c *Claim) take(u *unit) {
	if u.state.Load()&c.bit() != 0 {
		return
	}
	cs := &c.s.claims
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !c.released {
		u.state.Or(c.bit())
		cs.slots[c.slot].note(u)
	}
}

// note lists a unit that has the slot's bit now.
func (s *claimSlot) note(u *unit) {
	if s.many || len(s.few) == fewClaimed {
		s.many, s.few = true, nil
		return
	}
	s.few = append(s.few, u)
}

// lose tells the claims on u that it is about to lose pages. An older version
// of a file is no loss: the job that claimed it finds the file changed. The lock of its
// part is held.
func (cs *claims) lose(u *unit) {
	bits := u.state.Load() & claimMask
	if bits == 0 || u.part.state.Load()&unitSuperseded != 0 {
		return
	}
	pages := lostPages{file: u.part.asFile(), bytes: u.cachedBytes()}
	if pages.bytes == 0 {
		return
	}
	pages.first, pages.end = u.unitPages()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for i := range cs.slots {
		if bits&(unitClaim<<i) == 0 {
			continue
		}
		for _, c := range cs.slots[i].holders {
			c.remember(pages)
		}
	}
}

// remember notes a loss, by name as long as there is space for it. What lies
// elsewhere than the job's files was claimed by another one that has the same bit.
func (c *Claim) remember(pages lostPages) {
	if !c.anywhere && len(c.within) > 0 && !covered(c.within, pages.file.MountID, pages.file.Path) {
		return
	}
	key := lostUnit{pages.file.ID, pages.first}
	before, again := c.lost[key]
	switch {
	case again:
		pages.bytes = max(pages.bytes, before.bytes)
	case len(c.lost) == maxLost, c.text+len(pages.file.Path) > maxLostText:
		c.more.MoreFiles++
		c.more.MoreBytes += pages.bytes
		return
	default:
		c.text += len(pages.file.Path)
	}
	c.lost[key] = pages
}

// move hands the claims on a part to the copy that takes its place. The locks
// of both are held.
func (cs *claims) move(from, to *part) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	from.all(func(u *unit) {
		bits := u.state.Load() & claimMask
		first, _ := u.unitPages()
		copied := to.unitOf(first)
		if bits == 0 || copied == nil { // a block without pages is not copied
			return
		}
		u.state.And(^bits)
		copied.state.Or(bits)
		for i := range cs.slots {
			if bits&(unitClaim<<i) != 0 {
				cs.slots[i].note(copied)
			}
		}
	})
}

// Lost returns the claimed data that is not cached now. Data that was evicted and cached again
// does not count.
func (c *Claim) Lost() Lost {
	if c == nil {
		return Lost{}
	}
	c.s.claims.mu.Lock()
	out := c.more
	units := slices.Collect(maps.Values(c.lost))
	c.s.claims.mu.Unlock()
	files := map[block.FileID]*LostFile{}
	for _, u := range units {
		n := min(u.bytes, c.s.missingOf(u))
		if n == 0 {
			continue
		}
		if files[u.file.ID] == nil {
			files[u.file.ID] = &LostFile{ID: u.file.ID, MountID: u.file.MountID, Path: u.file.Path, Length: u.file.Length}
		}
		files[u.file.ID].Bytes += n
	}
	for _, f := range files {
		out.Files = append(out.Files, *f)
	}
	slices.SortFunc(out.Files, func(a, b LostFile) int { return cmp.Or(cmp.Compare(a.MountID, b.MountID), cmp.Compare(a.Path, b.Path)) })
	return out
}

// missingOf returns how many bytes of a unit that lost pages are not cached.
func (s *Store) missingOf(u lostPages) int64 {
	p := s.lookup(u.file.ID)
	if p == nil {
		return u.bytes
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.has(partDead) {
		return u.bytes
	}
	var n int64
	for _, run := range p.missingRuns(u.first, u.end) {
		n += run.Length
	}
	return n
}

// ReserveFor is Reserve for a load job: it evicts nothing that such a job has
// claimed. Without a claim it is Reserve.
func (h *Handle) ReserveFor(c *Claim, e block.Extent) (*Reservation, error) {
	return h.reserve(e, c, "")
}

// IsFor reports whether the reservation is for what h reads: the same file,
// which was not dropped and cached anew between the two.
func (r *Reservation) IsFor(h *Handle) bool { return r.p == h.p }

// spaceFor returns what charges d for a load job; without a claim, for a read.
func (d *dir) spaceFor(c *Claim) func(bytes, inodes int64) error {
	if c == nil {
		return d.makeSpace
	}
	return func(bytes, inodes int64) error {
		v := claimSearch{c: c, d: d}
		for {
			err := d.makeSpaceBy(bytes, inodes, v.next)
			if !errors.Is(err, errInUse) {
				return err
			}
			if !v.search() {
				return errClaimed
			}
		}
	}
}

// Place is a path of an under-store mount and everything below it.
type Place struct {
	MountID uint64
	Path    string
}

// Within adds places at or below which the job's files are. A call without places means that
// they may be anywhere, from then on.
func (c *Claim) Within(places []Place) {
	c.s.claims.mu.Lock()
	defer c.s.claims.mu.Unlock()
	c.anywhere = c.anywhere || len(places) == 0
	for _, p := range places {
		c.within[p] = struct{}{}
	}
}

// Expect names the places that the job is about to go over. Its fills do not evict what is
// cached there, claimed or not, since the job may find it next. Without places they may evict
// all that is unclaimed.
func (c *Claim) Expect(places []Place) {
	if c == nil {
		return
	}
	expected := make(map[Place]struct{}, len(places))
	for _, p := range places {
		expected[p] = struct{}{}
	}
	if before := c.expected.Load(); before != nil && maps.Equal(*before, expected) {
		return
	}
	c.expected.Store(&expected)
	c.s.claims.mu.Lock()
	clear(c.vain)
	c.s.claims.mu.Unlock()
}

// expects reports whether the job may find a part. No lock is needed.
func (c *Claim) expects(p *part) bool {
	expected := c.expected.Load()
	if expected == nil || len(*expected) == 0 {
		return false
	}
	return covered(*expected, p.mountID, p.path())
}

// covered reports whether a path is one of the places, or below one.
func covered(places map[Place]struct{}, mountID uint64, path string) bool {
	for at := path; ; {
		if _, ok := places[Place{mountID, at}]; ok {
			return true
		}
		if at == "" {
			return false
		}
		at = at[:max(strings.LastIndexByte(at, '/'), 0)]
	}
}

// claimSearch finds what to evict for one reservation of a load job in a directory. If jobs
// have claimed nearly everything, a search goes over all that is cached. It runs without the
// locks that makeSpaceBy holds, which reads need to make space.
type claimSearch struct {
	c       *Claim
	d       *dir
	found   *unit // by the last search
	refused int   // before the last search
}

// spared reports whether a unit must not be evicted for the job.
func (v *claimSearch) spared(u *unit) bool {
	return u.state.Load()&v.c.s.claims.held.Load() != 0 || v.c.expects(u.part)
}

// next returns an eviction candidate that needs no long search; nil if there is none.
func (v *claimSearch) next(refused int) *unit {
	u := v.found
	v.found = nil
	if u != nil && !v.spared(u) { // a job may have found it meanwhile
		return u
	}
	u = nil
	if !v.vain() {
		u = v.pick(v.refused+refused, v.d.replicas.glance, v.d.queue.glance)
	}
	if u == nil {
		v.refused += refused
	}
	return u
}

// search looks for an eviction candidate among all that is cached, for next to return. It
// reports whether there is one.
func (v *claimSearch) search() bool {
	v.d.searchMu.Lock()
	defer v.d.searchMu.Unlock()
	if v.refused > maxRefused || v.vain() {
		return false
	}
	began := time.Now()
	v.found = v.pick(v.refused, v.d.replicas.nextToEvictExcept, v.d.queue.nextToEvictExcept)
	if v.found == nil {
		cs := &v.c.s.claims
		cs.mu.Lock()
		v.c.vain[v.d] = began.Add(vainPause * time.Since(began))
		cs.mu.Unlock()
	}
	return v.found != nil
}

// vain reports whether a search in vain was a short time ago.
func (v *claimSearch) vain() bool {
	cs := &v.c.s.claims
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return time.Now().Before(v.c.vain[v.d])
}

// pick tries the replicas first, as dir.nextToEvict does.
func (v *claimSearch) pick(refused int, replica, owned func(spared func(u *unit) bool) *unit) *unit {
	if refused < maxRefused/2 {
		if u := replica(v.spared); u != nil {
			return u
		}
	}
	return owned(v.spared)
}

// AnyUnclaimed reports whether something is cached that no load job has claimed.
func (s *Store) AnyUnclaimed() bool {
	held := s.claims.held.Load()
	claimed := func(u *unit) bool { return u.state.Load()&held != 0 }
	for _, d := range s.current() {
		if d.failure() == nil && (d.replicas.nextToEvictExcept(claimed) != nil || d.queue.nextToEvictExcept(claimed) != nil) {
			return true
		}
	}
	return false
}

package fetch

import (
	"millrace/block"
	"millrace/tier"
)

// Space is space in the tier for all that is missing of a load's item. It is reserved
// before the first request, so that a load fetches nothing that cannot be cached. Every
// fetch of the item's pages fills it, whoever started that.
type Space struct {
	file       block.FileID
	first, end int64 // pages
	claim      *tier.Claim
	reserved   *tier.Reservation
	ownerFirst bool // see origin.Request
	users      int  // the item and its fetches; guarded by the fetcher's lock
}

// ShareSpace lets fetches of the pages of e use a reservation, until ReleaseSpace.
func (f *Fetcher) ShareSpace(t *block.Ticket, e block.Extent, c *tier.Claim, reserved *tier.Reservation, ownerFirst bool) *Space {
	r := &Space{file: t.FileID, claim: c, reserved: reserved, ownerFirst: ownerFirst, users: 1}
	r.first, r.end = t.Geometry().PageRange(e)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.spaces[r.file] = append(f.spaces[r.file], r)
	return r
}

// ReleaseSpace keeps new fetches from using the space, and releases it when the last one
// that does has ended.
func (f *Fetcher) ReleaseSpace(r *Space) {
	f.mu.Lock()
	remove(f.spaces, r.file, r)
	f.mu.Unlock()
	f.unrefSpace(r)
}

// spaceAt returns the space for a fetch that begins with page, if there is any, and where
// that fetch has to end. The lock is held; unrefSpace must follow.
func (f *Fetcher) spaceAt(id block.FileID, page, end int64) (*Space, int64) {
	var found *Space
	for _, r := range f.spaces[id] {
		switch {
		case r.first <= page && page < r.end:
			found, end = r, min(end, r.end)
		case r.first > page:
			end = min(end, r.first)
		}
	}
	if found != nil {
		found.users++
	}
	return found, end
}

// unrefSpace ends one use of r, which may be nil.
func (f *Fetcher) unrefSpace(r *Space) {
	if r == nil {
		return
	}
	f.mu.Lock()
	r.users--
	over := r.users == 0
	f.mu.Unlock()
	if over {
		r.reserved.Release()
	}
}

// reserve returns space for pages of the fetch, and a function to call when they are
// filled.
func (fl *inFlight) reserve(h *tier.Handle, e block.Extent) (space *tier.Reservation, release func(), err error) {
	var claim *tier.Claim
	if fl.space != nil {
		if fl.space.reserved.IsFor(h) {
			return fl.space.reserved, func() {}, nil
		}
		claim = fl.space.claim // the file was dropped since the item began
	}
	if space, err = h.ReserveFor(claim, e); err != nil {
		return nil, nil, err
	}
	return space, space.Release, nil
}

package cacheworker

import (
	"millrace/block"
	"millrace/tier"
)

// loadRoom is room in the tier for all that is missing of a load task's item.
// It is there before the first byte is asked for, so that nothing is fetched of
// what cannot be kept. The flights that fetch pages of the item fill them into
// it, whoever started them.
type loadRoom struct {
	file       block.FileID
	first, end int64 // pages
	claim      *tier.Claim
	room       *tier.Reservation
	further    bool // the item is a further copy: its owner is asked first
	users      int  // the item, and flights; guarded by the fetcher's lock
}

// keepRoom lets flights for the pages of e use a reservation, until leaveRoom.
func (f *fetcher) keepRoom(t *block.Ticket, e block.Extent, c *tier.Claim, room *tier.Reservation, further bool) *loadRoom {
	r := &loadRoom{file: t.FileID, claim: c, room: room, further: further, users: 1}
	r.first, r.end = t.Geometry().PageRange(e)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rooms[r.file] = append(f.rooms[r.file], r)
	return r
}

// leaveRoom lets no more flights begin with the room. It goes when the last one
// has landed.
func (f *fetcher) leaveRoom(r *loadRoom) {
	f.mu.Lock()
	remove(f.rooms, r.file, r)
	f.mu.Unlock()
	f.dropRoom(r)
}

// roomAt returns the room for a flight that begins with a page, if there is
// any, and where the flight has to end. The lock is held; dropRoom must follow.
func (f *fetcher) roomAt(id block.FileID, page, end int64) (*loadRoom, int64) {
	var found *loadRoom
	for _, r := range f.rooms[id] {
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

// dropRoom ends one use of a room; nil is none.
func (f *fetcher) dropRoom(r *loadRoom) {
	if r == nil {
		return
	}
	f.mu.Lock()
	r.users--
	over := r.users == 0
	f.mu.Unlock()
	if over {
		r.room.Release()
	}
}

// reserve returns room for pages of the flight, and what must be called when
// they are filled.
func (fl *flight) reserve(h *tier.Handle, e block.Extent) (room *tier.Reservation, release func(), err error) {
	var claim *tier.Claim
	if fl.room != nil {
		if fl.room.room.IsFor(h) {
			return fl.room.room, func() {}, nil
		}
		claim = fl.room.claim // the file was dropped since the item began
	}
	if room, err = h.ReserveFor(claim, e); err != nil {
		return nil, nil, err
	}
	return room, room.Release, nil
}

package writes

import (
	"context"
	"fmt"

	"millrace/durable"
	"millrace/internal/wait"
)

// prospect is what an attempt to make room has come to.
type prospect uint8

const (
	noRoom   prospect = iota
	roomSoon          // an upload or a commit is under way
	roomMade
)

// sacrifice says which uploaded parts a draft gives up. A part that is freed cannot be
// changed or sent again, and is not cached.
type sacrifice uint8

const (
	laterParts sacrifice = iota // of a file that is written in sequence; many formats end by writing their header
	firstPart                   // of such a file
	anyPart
)

// changeInRoom does a change, for which it makes room as far as it can.
func (s *Service) changeInRoom(ctx context.Context, d *draft, r request, data []byte) error {
	for {
		ending := s.freeing.Load() > 0
		err := d.change(r, data)
		if !durable.IsFull(err) {
			return err
		}
		ending = ending || s.freeing.Load() > 0
		found := noRoom
		if !r.GetSpare() {
			found = s.makeRoom(d, ending)
		}
		switch {
		case found == roomMade:
		case found == roomSoon || ending:
			_ = wait.For(ctx, roomPause) // the writer decides for how long it asks
			return errPending
		default:
			return s.explainFull(d, err)
		}
	}
}

// makeRoom takes the least harmful step towards room for d. ending says that other drafts
// are about to give theirs back.
func (s *Service) makeRoom(d *draft, ending bool) prospect {
	if found := d.free(laterParts); found != noRoom || ending {
		return found
	}
	for _, which := range []sacrifice{laterParts, firstPart} {
		best := noRoom
		for _, other := range s.all() {
			if best = max(best, other.free(which)); best == roomMade {
				break
			}
		}
		if best != noRoom {
			return best
		}
	}
	if found := d.free(anyPart); found != noRoom || !s.recovery.evict(s.spareRoom) {
		return found
	}
	return roomMade
}

// explainFull adds to an error of no room what has kept the room from being freed.
func (s *Service) explainFull(d *draft, err error) error {
	if trouble := d.trouble.Load(); trouble != nil {
		err = fmt.Errorf("%w; parts cannot be uploaded: %s", err, (*trouble).Error())
	}
	if files, _ := s.recovery.usage(); files > 0 {
		err = fmt.Errorf("%w; `millrace recovery ls` shows %d files that take room there", err, files)
	}
	return err
}

// hasFreed reports whether the draft's upload has parts that the disk has not.
func (d *draft) hasFreed() bool { return d.file != nil && len(d.file.State().Freed) > 0 }

// free frees one part of the draft that the under-store has.
func (d *draft) free(which sacrifice) prospect {
	if !d.parts.streams(which) {
		return noRoom
	}
	if !d.mu.TryLock() { // a request may be changing that very part
		return roomSoon
	}
	defer d.mu.Unlock()
	if d.open() != nil {
		return noRoom
	}
	return d.parts.free(which)
}

// streams reports whether the draft has parts, and may be asked for these.
func (p *parts) streams(which sacrifice) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.off && len(p.sent)+p.sending > 0 && (!p.rewritten || which == anyPart)
}

// free is draft.free, whose mu is held.
func (p *parts) free(which sacrifice) prospect {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := 0; i < len(p.sent); i++ {
		x := p.sent[i]
		if x.changed || x.number == 1 && which == laterParts {
			continue
		}
		p.sent = append(p.sent[:i], p.sent[i+1:]...)
		if err := p.d.file.Free(x.e, x.receipt); err != nil {
			p.d.trouble.Store(&err)
			p.off = true
			return noRoom
		}
		return roomMade
	}
	if p.sending > 0 {
		return roomSoon
	}
	return noRoom
}

package writes

import (
	"context"
	"fmt"
	"slices"

	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/wait"
)

// prospect is what an attempt to make space has come to.
type prospect uint8

const (
	noSpace   prospect = iota
	spaceSoon          // an upload or a commit is under way
	spaceMade
)

// partChoice says which uploaded parts a draft gives up. A part that is freed cannot be
// changed or sent again, and is not cached.
type partChoice uint8

const (
	laterParts partChoice = iota // of a file that is written in sequence; many formats end by writing their header
	firstPart                    // of such a file
	anyPart
)

// changeMakingSpace does a change, for which it makes space as far as it can.
func (s *Service) changeMakingSpace(ctx context.Context, d *draft, r request, data []byte) error {
	for {
		ending := s.freeing.Load() > 0
		err := d.change(r, data)
		if !durable.IsFull(err) {
			return err
		}
		ending = ending || s.freeing.Load() > 0
		found := noSpace
		if !r.GetSpare() {
			found = s.makeSpace(d, ending)
		}
		switch {
		case found == spaceMade:
		case found == spaceSoon || ending:
			_ = wait.For(ctx, spacePause) // the writer decides for how long it asks
			return errPending
		default:
			return s.explainFull(d, err)
		}
	}
}

// makeSpace takes the least harmful step towards space for d. ending says that other drafts
// are about to give theirs back.
func (s *Service) makeSpace(d *draft, ending bool) prospect {
	if found := d.free(laterParts); found != noSpace || ending {
		return found
	}
	for _, which := range []partChoice{laterParts, firstPart} {
		best := noSpace
		for _, other := range s.all() {
			if best = max(best, other.free(which)); best == spaceMade {
				break
			}
		}
		if best != noSpace {
			return best
		}
	}
	if slices.ContainsFunc(s.all(), (*draft).giveUpSinglePut) {
		return spaceSoon
	}
	if found := d.free(anyPart); found != noSpace || !s.recovery.evict(s.spareSpace) {
		return found
	}
	return spaceMade
}

// giveUpSinglePut has a draft that waits for a single PUT upload its parts, so that they can be
// freed. It reports whether it has.
func (d *draft) giveUpSinglePut() bool {
	if r := d.last.Load(); r == nil || !d.singlePut(*r) || r.GetHold() || d.ending.Load() {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open() != nil || d.file == nil || d.file.State().Size < sender.SmallPart || d.inParts.Swap(true) {
		return false
	}
	d.parts.resume(*d.last.Load())
	return true
}

// explainFull adds to an error of no space what has kept the space from being freed.
func (s *Service) explainFull(d *draft, err error) error {
	if cause := d.transfer.Failure(); cause != nil {
		err = fmt.Errorf("%w; parts cannot be uploaded: %s", err, cause.Error())
	}
	if files, _ := s.recovery.usage(); files > 0 {
		err = fmt.Errorf("%w; `millrace recovery ls` shows %d files that take space there", err, files)
	}
	return err
}

// hasFreed reports whether the draft's upload has parts that the disk has not.
func (d *draft) hasFreed() bool { return d.file != nil && len(d.file.State().Freed) > 0 }

// free frees one part of the draft that the under-store has.
func (d *draft) free(which partChoice) prospect {
	if !d.parts.streams(which) {
		return noSpace
	}
	if !d.mu.TryLock() { // a request may be changing that very part
		return spaceSoon
	}
	defer d.mu.Unlock()
	if d.open() != nil {
		return noSpace
	}
	return d.parts.free(which)
}

// streams reports whether the draft has parts, and may be asked for these.
func (p *parts) streams(which partChoice) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.off && len(p.sent)+p.sending > 0 && (!p.rewritten || which == anyPart)
}

// free is draft.free, whose mu is held.
func (p *parts) free(which partChoice) prospect {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := 0; i < len(p.sent); i++ {
		x := p.sent[i]
		if x.changed || x.number == 1 && which == laterParts {
			continue
		}
		p.sent = append(p.sent[:i], p.sent[i+1:]...)
		if err := p.d.file.Free(x.e, x.receipt); err != nil {
			p.d.transfer.Failed(err)
			p.off = true
			return noSpace
		}
		return spaceMade
	}
	if p.sending > 0 {
		return spaceSoon
	}
	return noSpace
}

package tier

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// A move that is asked for waits for fills of the file to end: movePause at a time,
// and moveTries times at most. It waits for another move as long as that takes.
const (
	movePause = 50 * time.Millisecond
	moveTries = 40
)

// HasMedium reports whether a directory lies on a medium, in service or not.
func (s *Store) HasMedium(m Medium) bool {
	return slices.ContainsFunc(s.current(), func(d *dir) bool { return d.cfg.Medium == m })
}

// ReserveOn is ReserveFor that chooses a directory on a medium, if nothing of the
// file is kept yet. The empty medium is any.
func (h *Handle) ReserveOn(m Medium, c *Claim, e block.Extent) (*Reservation, error) {
	return h.reserve(e, c, m)
}

// onMedium returns the directories on a medium, by their free share; those that
// failed come last.
func (s *Store) onMedium(m Medium) []*dir {
	all := slices.DeleteFunc(s.candidates(0), func(c candidate) bool { return c.d.cfg.Medium != m })
	for i := range all {
		if all[i].failed {
			all[i].free = -1
		}
	}
	return sorted(all, fastestFirst)
}

// MoveTo moves the cached pages of a file to a medium, unless they are there. It makes space as
// ReserveFor does. Open descriptors keep reading the old copy. A replica never moves: it is
// dropped, to be fetched again.
//
// Errors: NoSpace if no space can be made there, Busy if the file is being filled.
func (s *Store) MoveTo(ctx context.Context, id block.FileID, m Medium, c *Claim) error {
	for tries := 0; tries < moveTries; {
		p := s.lookup(id)
		if p == nil {
			return nil
		}
		p.mu.Lock()
		astray, moving := s.isAstray(p, m), p.has(partMoving)
		replica := astray && p.ownedBytes() == 0
		p.mu.Unlock()
		if !astray {
			return nil
		}
		if replica {
			s.DropFile(id)
			return nil
		}
		if !moving {
			tries++
			if err := s.moveOnto(ctx, p, m, c); !errors.Is(err, errMove) {
				return err
			}
		}
		if err := wait.For(ctx, movePause); err != nil {
			return err
		}
	}
	return errs.E(errs.Busy, "", "", fmt.Errorf("the file cannot move to %s while others fetch it", m))
}

// isAstray reports whether p is the current version of a file, and has pages on
// another medium than m. p.mu is held.
func (s *Store) isAstray(p *part, m Medium) bool {
	return m != "" && p.has(partIndexed) && p.state.Load()&unitSuperseded == 0 && s.dirOf(p).cfg.Medium != m
}

// moveOnto moves a part into the first directory on a medium that has space for it.
func (s *Store) moveOnto(ctx context.Context, p *part, m Medium, c *Claim) error {
	err := fmt.Errorf("%w: no cache directory lies on %s", errs.NoSpace, m)
	for _, to := range s.onMedium(m) {
		if _, err = s.moveAs(ctx, p, to, to.spaceFor(c), true); !errors.Is(err, errs.NoSpace) {
			break
		}
	}
	return err
}

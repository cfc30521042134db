package tier

import (
	"slices"
	"sync"
)

// idleSuperseded is how many older versions may be on a directory's list,
// beside twice as many as there were, before upkeep takes dropped ones off it.
const idleSuperseded = 1000

// supersededParts are the older versions of files in a directory, which are evicted before all
// else. Parts that were dropped or are current again leave the list lazily.
type supersededParts struct {
	mu     sync.Mutex
	list   []*part
	pruned int // the length of the list after the last prune
}

func (s *supersededParts) add(p *part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(s.list, p)
}

// take empties the list and returns it: the lock of a part must not be taken under mu.
func (s *supersededParts) take() []*part {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.list
	s.list = nil
	return list
}

// next removes and returns the next part that is not in use, or nil. Only the goroutine that
// evicts calls it.
func (s *supersededParts) next() (idle *part) {
	list := s.take()
	if len(list) == 0 {
		return nil
	}
	var busy []*part // they go to the end
	for idle == nil && len(list) > 0 {
		p := list[0]
		list = list[1:]
		switch superseded, used := p.supersededState(); {
		case !superseded:
		case used:
			busy = append(busy, p)
		default:
			idle = p
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(append(list, busy...), s.list...)
	return idle
}

// prune removes the parts that do not belong any more, once the list has doubled.
func (s *supersededParts) prune() {
	s.mu.Lock()
	due := len(s.list) > 2*s.pruned+idleSuperseded
	s.mu.Unlock()
	if !due {
		return
	}
	list := slices.DeleteFunc(s.take(), func(p *part) bool {
		superseded, _ := p.supersededState()
		return !superseded
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = append(list, s.list...)
	s.pruned = len(s.list)
}

func (p *part) supersededState() (superseded, used bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.has(partDead) && p.state.Load()&unitSuperseded != 0, p.refs > 0
}

package admit

import "sync/atomic"

// Priority orders requests; a lower value goes first.
type Priority int32

// The priorities, from the highest to the lowest.
const (
	Read      Priority = iota // a reader is waiting
	ReadAhead                 // a reader is expected
	Load                      // a load job
	Repair                    // background work
	priorities
)

// SharedPriority is the priority of a request that several callers wait for: the highest
// of theirs. It is safe for concurrent use.
type SharedPriority struct {
	value  atomic.Int32
	raised chan struct{} // closed when a reader joins background work; nil if it never was such
	urgent chan struct{} // closed when a reader waits; nil if one always has
}

// NewSharedPriority returns a priority that starts at p.
func NewSharedPriority(p Priority) *SharedPriority {
	s := &SharedPriority{}
	s.value.Store(int32(p))
	if p > Read {
		s.urgent = make(chan struct{})
	}
	if p >= Load {
		s.raised = make(chan struct{})
	}
	return s
}

// Current returns the highest priority so far.
func (s *SharedPriority) Current() Priority { return Priority(s.value.Load()) }

// Background reports whether no reader wants the request.
func (s *SharedPriority) Background() bool { return s.Current() >= Load }

// Raise makes the priority at least as high as p.
func (s *SharedPriority) Raise(p Priority) {
	for old := s.Current(); old > p; old = s.Current() {
		if !s.value.CompareAndSwap(int32(old), int32(p)) {
			continue
		}
		if old >= Load && p < Load {
			close(s.raised)
		}
		if p == Read {
			close(s.urgent)
		}
	}
}

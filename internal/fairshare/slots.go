// Package fairshare divides a limited number of connections, requests or files among the users of a
// server, so that one user cannot lock the others out.
//
// Up to the limit, slots go to whoever asks. Beyond it lies a reserve of a quarter of the
// limit, from which a user gets a slot only while holding fewer than remain in it.
//
// Invariants:
//   - No user holds more than the limit, and all together no more than limit and reserve.
//   - A slot is never taken away.
//   - A free slot goes to the waiting user who holds the fewest, and there to the oldest request.
//   - Nothing is stored for a user who neither holds a slot nor waits.
package fairshare

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Slots counts what each user holds. It is safe for concurrent use.
type Slots struct {
	limit, reserve int

	mu      sync.Mutex
	total   int
	held    map[string]int
	waiting map[string][]chan struct{} // a channel is closed when its request has a slot
}

// New returns Slots with a limit of at least 1.
func New(limit int) *Slots {
	return &Slots{limit: limit, reserve: (limit + 3) / 4, held: map[string]int{}, waiting: map[string][]chan struct{}{}}
}

// Held returns how many slots a user holds.
func (s *Slots) Held(user string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[user]
}

// TryAcquire takes a slot if the user can have one now.
func (s *Slots) TryAcquire(user string) bool { return s.TryAcquireN(user, 1) }

// TryAcquireN takes n slots, at least 1, or none.
func (s *Slots) TryAcquireN(user string, n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.grant(user, n)
}

// Available reports whether the user can have a slot now.
func (s *Slots) Available(user string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fits(user, 1)
}

// Acquire waits for a slot until ctx ends.
func (s *Slots) Acquire(ctx context.Context, user string) error {
	s.mu.Lock()
	if s.grant(user, 1) {
		s.mu.Unlock()
		return nil
	}
	granted := make(chan struct{})
	s.waiting[user] = append(s.waiting[user], granted)
	s.mu.Unlock()
	select {
	case <-granted:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting[user], granted)
	if i < 0 {
		return nil // it was granted meanwhile
	}
	s.dequeue(user, i)
	return ctx.Err()
}

// AcquireWithin is Acquire with a timeout. It reports whether the user has got a slot.
func (s *Slots) AcquireWithin(ctx context.Context, user string, timeout time.Duration) bool {
	if s.TryAcquire(user) {
		return true // without the cost of a timer
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.Acquire(ctx, user) == nil
}

// Release returns a slot that the user holds.
func (s *Slots) Release(user string) { s.ReleaseN(user, 1) }

// ReleaseN returns n slots that the user holds.
func (s *Slots) ReleaseN(user string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total -= n
	if s.held[user] -= n; s.held[user] == 0 {
		delete(s.held, user)
	}
	for len(s.waiting) > 0 {
		next, fewest := "", s.total+1
		for u := range s.waiting {
			if n := s.held[u]; n < fewest {
				next, fewest = u, n
			}
		}
		if !s.grant(next, 1) {
			return
		}
		close(s.waiting[next][0])
		s.dequeue(next, 0)
	}
}

// fits reports whether the user would get the last of n slots after the others.
func (s *Slots) fits(user string, n int) bool {
	total, held := s.total+n-1, s.held[user]+n-1
	return total < s.limit || held < s.limit+s.reserve-total
}

func (s *Slots) grant(user string, n int) bool {
	if !s.fits(user, n) {
		return false
	}
	s.total += n
	s.held[user] += n
	return true
}

func (s *Slots) dequeue(user string, i int) {
	if s.waiting[user] = slices.Delete(s.waiting[user], i, i+1); len(s.waiting[user]) == 0 {
		delete(s.waiting, user)
	}
}

package wait

import (
	"sync/atomic"
	"time"
)

// Deadline is a time that is moved while others read it. The zero value has passed.
type Deadline struct{ at atomic.Pointer[time.Time] }

// Extend moves the deadline to d from now, unless it is later.
func (l *Deadline) Extend(d time.Duration) {
	t := time.Now().Add(d)
	for old := l.at.Load(); old == nil || old.Before(t); old = l.at.Load() {
		l.at.CompareAndSwap(old, &t)
	}
}

// Passed reports whether the deadline is in the past.
func (l *Deadline) Passed() bool {
	t := l.at.Load()
	return t == nil || time.Now().After(*t)
}

package logging

import (
	"slices"
	"sync"
)

// recentHalf is half of the bytes that are kept of a log.
const recentHalf = 512 << 10

// recent keeps the latest lines in two halves, and drops the older half when the newer one
// is full.
type recent struct {
	mu           sync.Mutex
	older, newer []byte
}

// Write takes one line.
func (r *recent) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.newer)+len(line) > recentHalf {
		r.older, r.newer = r.newer, r.older[:0]
	}
	r.newer = append(r.newer, line[:min(len(line), recentHalf)]...)
	return len(line), nil
}

func (r *recent) lines() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Concat(r.older, r.newer)
}

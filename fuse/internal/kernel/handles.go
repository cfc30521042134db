package kernel

import (
	"maps"
	"slices"
	"sync"
)

// Handles are the open files or directories of a mount; the kernel bounds
// them by its limits on open descriptors.
type Handles[T any] struct {
	mu   sync.Mutex
	last uint64
	open map[uint64]T
}

// Add returns a new handle, which is never 0.
func (h *Handles[T]) Add(v T) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open == nil {
		h.open = make(map[uint64]T)
	}
	h.last++
	h.open[h.last] = v
	return h.last
}

// Get returns what a handle stands for.
func (h *Handles[T]) Get(id uint64) (v T, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	v, ok = h.open[id]
	return v, ok
}

// Some reports whether any value matches. match runs under the lock.
func (h *Handles[T]) Some(match func(T) bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.open {
		if match(v) {
			return true
		}
	}
	return false
}

// All returns the values, the newest first.
func (h *Handles[T]) All() (all []T) {
	open := h.ByID()
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(open))) {
		all = append(all, open[id])
	}
	return all
}

// ByID returns a copy of the table.
func (h *Handles[T]) ByID() map[uint64]T {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.open)
}

// Put enters a handle that another process has given out.
func (h *Handles[T]) Put(id uint64, v T) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open == nil {
		h.open = make(map[uint64]T)
	}
	h.open[id], h.last = v, max(h.last, id)
}

// Skip gives out no handle up to floor.
func (h *Handles[T]) Skip(floor uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = max(h.last, floor)
}

// Remove ends a handle.
func (h *Handles[T]) Remove(id uint64) (v T, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	v, ok = h.open[id]
	delete(h.open, id)
	return v, ok
}

// Drain removes and returns all.
func (h *Handles[T]) Drain() []T {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]T, 0, len(h.open))
	for _, v := range h.open {
		all = append(all, v)
	}
	clear(h.open)
	return all
}

// Len returns the number of handles.
func (h *Handles[T]) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.open)
}

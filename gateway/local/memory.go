package local

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

const (
	// connMemory is what each connection may always use for the body of an answer.
	connMemory = 128 << 10
	// Pooled buffers come in size classes, which are powers of two.
	leastClass = 12
	mostClass  = 24 // maxBody
)

// budget is the memory that all connections share. A connection never waits for it, and falls
// back on connMemory.
type budget struct {
	left    atomic.Int64
	classes [mostClass - leastClass + 1]sync.Pool // of *buffer
}

// buffer holds the body of one answer.
type buffer struct {
	b     []byte
	class int
	taken int64 // of the budget
}

// reserve takes n bytes of the budget, if that many are left.
func (m *budget) reserve(n int64) bool {
	if m.left.Add(-n) >= 0 {
		return true
	}
	m.left.Add(n)
	return false
}

// take returns a buffer of n bytes, where n is at most maxBody. If the budget is exhausted, the
// buffer has only connMemory bytes.
func (m *budget) take(n int64) *buffer {
	var taken int64
	if n > connMemory {
		if m.reserve(n) {
			taken = n
		} else {
			n = connMemory
		}
	}
	class := max(bits.Len64(uint64(max(n, 1)-1)), leastClass)
	r, ok := m.classes[class-leastClass].Get().(*buffer)
	if !ok {
		r = &buffer{b: make([]byte, 1<<class), class: class}
	}
	r.taken = taken
	r.b = r.b[:n]
	return r
}

// give returns a buffer to the pool and the budget.
func (m *budget) give(r *buffer) {
	if r == nil {
		return
	}
	m.left.Add(r.taken)
	m.classes[r.class-leastClass].Put(r)
}

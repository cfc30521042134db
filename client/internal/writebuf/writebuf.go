// Package writebuf owns the memory in which a client's writers collect bytes for their workers, and keep them
// until they are saved (journal.go).
//
// Invariants:
//   - A buffer of Min bytes is never refused, so no writer waits for another's memory.
//   - What buffers have beyond Min comes from a budget that users share, as in package fairshare.
//   - Journals have a budget of their own. One that exceeds it is full until its own changes are saved.
package writebuf

import (
	"math/bits"
	"sync"

	"millrace/blockio"
	"millrace/internal/fairshare"
)

// The capacities of buffers are the powers of two from Min to Max.
const (
	Max = blockio.MaxWriteData
	Min = Max >> (classes - 1)

	classes = 6
)

// Pool hands out buffers. It is safe for concurrent use.
type Pool struct {
	budget *fairshare.Slots   // of Min bytes each
	free   [classes]sync.Pool // *[]byte
}

// New returns a pool with a budget in bytes.
func New(budget int64) *Pool { return &Pool{budget: fairshare.New(int(max(budget/Min, 1)))} }

// Grow returns a buffer with the bytes of buf, which may be nil and is not used any more. Its capacity is
// at least size, as far as Max and the user's share allow.
func (p *Pool) Grow(user string, buf []byte, size int) []byte {
	for class := classOf(min(size, Max)); class >= 0 && Min<<class > cap(buf); class-- {
		if more := slotsFor(Min<<class) - slotsFor(cap(buf)); more == 0 || p.budget.TryAcquireN(user, more) {
			larger := append(p.get(class), buf...)
			p.recycle(buf)
			return larger
		}
	}
	return buf
}

// Put takes back a buffer that Grow has given to the user.
func (p *Pool) Put(user string, buf []byte) {
	p.budget.ReleaseN(user, slotsFor(cap(buf)))
	p.recycle(buf)
}

func (p *Pool) get(class int) []byte {
	if buf, ok := p.free[class].Get().(*[]byte); ok {
		return (*buf)[:0]
	}
	return make([]byte, 0, Min<<class)
}

func (p *Pool) recycle(buf []byte) {
	if buf != nil {
		p.free[classOf(cap(buf))].Put(&buf)
	}
}

// classOf returns the smallest class whose buffers hold size bytes.
func classOf(size int) int { return bits.Len(uint(slotsFor(size))) }

func slotsFor(size int) int { return max(size-1, 0) / Min }

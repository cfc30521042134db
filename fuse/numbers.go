package fuse

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// numbersKept is how many inode numbers are remembered at least; twice as many at most.
const numbersKept = 1 << 18

// inodeNumbers lets a file keep its inode number when this mount writes or renames it,
// though the number that is derived from its path and version changes: tar, vim and
// SQLite take another number for another file. It outlives the kernel's nodes, and
// forgets what was not used for longest. The zero value is empty. It is safe for
// concurrent use.
type inodeNumbers struct {
	used atomic.Bool

	mu         sync.Mutex
	young, old map[uint64]uint64 // by derived number
}

// newNumber returns the inode number of a new file. It is none of those with a meaning.
func newNumber() uint64 { return rootID + 1 + rand.Uint64N(1<<62) }

// of returns the number that programs see in place of a derived one.
func (m *inodeNumbers) of(derived uint64) uint64 {
	if !m.used.Load() {
		return derived
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if number, ok := m.young[derived]; ok {
		return number
	}
	if number, ok := m.old[derived]; ok {
		m.put(derived, number)
		return number
	}
	return derived
}

// set has programs see a number in place of a derived one.
func (m *inodeNumbers) set(derived, number uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used.Store(true)
	m.put(derived, number)
}

func (m *inodeNumbers) put(derived, number uint64) {
	if m.young == nil || len(m.young) >= numbersKept {
		m.old, m.young = m.young, make(map[uint64]uint64)
	}
	m.young[derived] = number
}

// removeNumbered is table.remove, with which the nodes keep their numbers. The next file at p may have
// the same bytes, and so the same derived number, as one that is still open. It gets another: programs
// compare the two to learn that their lock file was removed.
func (w *writable) removeNumbered(p string) {
	for _, n := range w.table.nodesAt(p) {
		v, idle := w.table.state(n)
		w.table.setNumber(n, w.numbers.of(v.ino))
		if d := v.draft; d != nil && d.writer.Entry() != nil {
			v.ino = inode(d.writer.Entry())
		}
		if !idle {
			w.numbers.set(v.ino, newNumber())
		}
	}
	w.table.remove(p)
}

package fileattr

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/internal/ledger"
)

// numbersKept is how many inode numbers are remembered at least; twice as many at most.
const numbersKept = 1 << 18

// InodeNumbers lets a file keep its inode number when this mount writes or renames it,
// though the number that is derived from its path and version changes: tar, vim and
// SQLite take another number for another file. It outlives the kernel's nodes, and
// forgets what was not used for longest. The zero value is empty. It is safe for
// concurrent use.
type InodeNumbers struct {
	Ledger *ledger.Ledger // may be nil

	used atomic.Bool

	mu         sync.Mutex
	young, old map[uint64]keptNumber // by derived number
}

type keptNumber struct {
	number uint64
	record ledger.Slot
}

type numberRecord struct{ Derived, Number uint64 }

// NewNumber returns the inode number of a new file. It is none of those with a meaning.
func NewNumber() uint64 { return kernel.RootID + 1 + rand.Uint64N(1<<62) }

// Of returns the number that programs see in place of a derived one.
func (m *InodeNumbers) Of(derived uint64) uint64 {
	if !m.used.Load() {
		return derived
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if k, ok := m.young[derived]; ok {
		return k.number
	}
	if k, ok := m.old[derived]; ok {
		m.put(derived, k.number)
		return k.number
	}
	return derived
}

// Set has programs see a number in place of a derived one.
func (m *InodeNumbers) Set(derived, number uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used.Store(true)
	m.put(derived, number)
}

func (m *InodeNumbers) put(derived, number uint64) {
	if m.young == nil || len(m.young) >= numbersKept {
		for _, k := range m.old {
			m.Ledger.Erase(&k.record)
		}
		m.old, m.young = m.young, make(map[uint64]keptNumber)
	}
	k := keptNumber{number, cmp.Or(m.young[derived].record, m.old[derived].record)}
	ledger.Put(m.Ledger, &k.record, numberRecord{derived, number})
	delete(m.old, derived)
	m.young[derived] = k
}

// Save returns pairs of a derived number and its replacement for a handover, the older ones first.
func (m *InodeNumbers) Save() (pairs []uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, generation := range []map[uint64]keptNumber{m.old, m.young} {
		for derived, k := range generation {
			pairs = append(pairs, derived, k.number)
		}
	}
	return pairs
}

// RecoverNumbers returns what Save would have in a process that has crashed.
func RecoverNumbers(old *ledger.Ledger) (pairs []uint64) {
	for r := range ledger.All[numberRecord](old) {
		pairs = append(pairs, r.Derived, r.Number)
	}
	return pairs
}

// Restore is the reverse of Save.
func (m *InodeNumbers) Restore(pairs []uint64) {
	for pair := range slices.Chunk(pairs, 2) {
		m.Set(pair[0], pair[1])
	}
}

// DerivedNumber returns the inode number of a version of a file, or of a directory. It is made
// of the path, and for a file of what the under-store says of the version, so that it is
// the same on every host, in every run, and when the under-store is bound anew. Another
// version has another one, as a file that was renamed over the old one: that is how
// programs which look at a name again learn of it. 0, 1 and 2^64-1 have other meanings.
func DerivedNumber(e *client.Entry) uint64 {
	h := xxhash.Sum64String(e.Path)
	if !e.Dir {
		h ^= xxhash.Sum64String(e.Tag) + uint64(e.Size)
	}
	if h <= kernel.RootID || h == ^uint64(0) {
		h = kernel.RootID + 1
	}
	return h
}

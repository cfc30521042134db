// Package ledger keeps records in shared memory, where they outlast a crash of their process. A record is a Go
// value, and writing one takes no system call.
//
// Invariants:
//   - Whenever the process is killed, each record is the old one or the new, whole.
//   - Only the binary that has written a ledger reads it, so its format has no version.
//   - Slots are used again, so its size follows the most records that it had at one time.
package ledger

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math/bits"
	"os"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	unit       = 16 // bytes; records begin at its multiples
	headerSize = 8
	// The first classes of records have that many units. Each further one is twice as large.
	exactClasses, classes = 32, 56
	firstSize, maxSize    = 1 << 20, unit << 32
	// firstSlot follows a header that is 0 unless a record is missing.
	firstSlot Slot = 1
)

// Slot is where a record is; 0 if there is none. Its owner guards it.
type Slot uint32

// header is one word, which is written at once. The first one of class 0 is the end.
type header struct {
	class uint8
	kind  uint32 // 24 bits; 0 for a free slot
	other Slot   // whose record this one is about to replace; of a free slot, the next one
}

func classOf(bytes int) uint8 {
	units := (headerSize + bytes + unit - 1) / unit
	if units <= exactClasses {
		return uint8(units)
	}
	return uint8(exactClasses + bits.Len(uint(units-1)/exactClasses))
}

func unitsOf(class uint8) int {
	if class <= exactClasses {
		return int(class)
	}
	return exactClasses << (class - exactClasses)
}

// Ledger is safe for concurrent use. Nil keeps nothing.
type Ledger struct {
	mu     sync.Mutex
	file   *os.File // nil if it is only read
	memory []byte   // nil when it is closed
	end    Slot
	free   [classes]Slot
	kinds  []any // a *kind[T] for each type
	buffer []byte
}

// New makes a ledger in an empty file, which must stay open. If that cannot grow, Open fails.
func New(f *os.File) *Ledger {
	l := &Ledger{file: f, end: firstSlot}
	if f.Truncate(firstSize) == nil {
		l.memory, _ = unix.Mmap(int(f.Fd()), 0, firstSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if l.memory == nil {
		_ = f.Truncate(0) // shrinking needs nothing
	}
	return l
}

// Open returns the ledger of a process that has ended, for All.
func Open(f *os.File) (*Ledger, error) {
	size, err := f.Seek(0, io.SeekEnd)
	l := &Ledger{}
	if size > 0 {
		l.memory, err = unix.Mmap(int(f.Fd()), 0, int(size), unix.PROT_READ, unix.MAP_SHARED)
	}
	if l.memory == nil || l.header(0).class != 0 {
		l.Close()
		return nil, cmp.Or(err, errors.New("the process had no space for its records; see ulimit -f and ulimit -v"))
	}
	return l, nil
}

// Close leaves the file as it is from now on.
func (l *Ledger) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unmap()
}

func (l *Ledger) unmap() {
	_ = unix.Munmap(l.memory) // fails if it is closed
	l.memory = nil
}

func (l *Ledger) word(s Slot) *atomic.Uint64 {
	return (*atomic.Uint64)(unsafe.Pointer(&l.memory[int(s)*unit])) //nolint:gosec // it is aligned, and within the mapping
}

func (l *Ledger) header(s Slot) header {
	w := l.word(s).Load()
	return header{uint8(w), uint32(w) >> 8, Slot(w >> 32)}
}

func (l *Ledger) setHeader(s Slot, h header) {
	l.word(s).Store(uint64(h.class) | uint64(h.kind)<<8 | uint64(h.other)<<32)
}

func (l *Ledger) body(s Slot) []byte { return l.memory[int(s)*unit+headerSize:] }

// replace takes effect with the release of the old slot. The lock is held.
func (l *Ledger) replace(old Slot, kind uint32, body []byte) Slot {
	if l.memory == nil {
		return 0
	}
	class := classOf(len(body))
	if old != 0 && l.header(old).class == class && bytes.HasPrefix(l.body(old), body) {
		return old
	}
	s := l.allocate(class)
	if s == 0 {
		l.setHeader(0, header{class: 1})
		l.unmap()
		return 0
	}
	copy(l.body(s), body)
	if l.setHeader(s, header{class, kind, old}); old != 0 {
		l.release(old)
		l.setHeader(s, header{class, kind, 0})
	}
	return s
}

// allocate returns 0 if there is no room.
func (l *Ledger) allocate(class uint8) (s Slot) {
	if s = l.free[class]; s != 0 {
		l.free[class] = l.header(s).other
		return s
	}
	end := int(l.end) + unitsOf(class)
	if size := 2 * end * unit; end*unit >= len(l.memory) {
		if size > maxSize || l.file.Truncate(int64(size)) != nil {
			return 0
		}
		grown, err := unix.Mremap(l.memory, size, unix.MREMAP_MAYMOVE)
		if err != nil {
			return 0
		}
		l.memory = grown
	}
	s, l.end = l.end, Slot(end)
	return s
}

func (l *Ledger) release(s Slot) {
	class := l.header(s).class
	l.setHeader(s, header{class: class, other: l.free[class]})
	l.free[class] = s
}

// Erase removes a record, if there is one.
func (l *Ledger) Erase(s *Slot) {
	if *s == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.memory != nil {
		l.release(*s)
	}
	*s = 0
}

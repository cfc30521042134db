// Package diskset makes one store of a worker's disks. Each replica is a file on one of them
// (package segment); the masters know only the worker.
//
// Invariants:
//   - A disk that fails or is not mounted costs only its own replicas. They are not listed and fail
//     their verification, so that the masters replace them.
//   - A disk that hangs is a fault of the whole set, since any call may be waiting for it.
//   - A new replica goes to a full disk only if no other takes it.
//   - A removal also reaches a disk that is absent, when that is back (removals.go).
package diskset

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// maxLocated bounds the replicas whose disks are cached.
const maxLocated = 1 << 16

// Health is what is known of a disk.
type Health interface {
	// Check refuses a disk that is not fit for new replicas.
	Check() error
	// CheckMounted fails while the disk is not mounted.
	CheckMounted() error
	// Fault is errs.Timeout while the disk hangs, and another error while it fails. It never waits.
	Fault() error
	// Device is equal for directories that share their free space.
	Device() (uint64, error)
}

// Disk is a directory for replicas.
type Disk struct {
	Health

	FS  vfs.FS
	Dir string
}

// UnfitError says that no disk passes Health.Check. Another worker may have one.
type UnfitError struct{ error }

func (e UnfitError) Unwrap() error { return e.error }

// Set is safe for concurrent use.
type Set struct {
	disks   []*disk
	located *lru.Cache[uint64, *disk]

	mu sync.Mutex // guards what changes in the disks
}

type disk struct {
	Disk

	store    *segment.Store
	wasOut   bool     // at the last call of Changed
	logRead  bool     // see removals.go
	toRemove []uint64 // likewise
}

// New touches none of the disks, of which there is at least one.
func New(disks ...Disk) *Set {
	s := &Set{}
	s.located, _ = lru.New[uint64, *disk](maxLocated) // fails for a size below one only
	for _, d := range disks {
		s.disks = append(s.disks, &disk{Disk: d, store: segment.NewStore(d.FS, d.Dir)})
	}
	return s
}

// outOfService returns the failure of a disk that the worker does without. That of its only disk is a Fault instead.
func (s *Set) outOfService(d *disk) error {
	if err := d.Fault(); len(s.disks) > 1 && !errors.Is(err, errs.Timeout) {
		return err
	}
	return nil
}

// Fault says, without waiting, that a disk hangs or that all fail.
func (s *Set) Fault() error {
	var faults []error
	for _, d := range s.disks {
		if err := d.Fault(); errors.Is(err, errs.Timeout) {
			return err
		} else if err != nil {
			faults = append(faults, err)
		}
	}
	if len(faults) < len(s.disks) {
		return nil
	}
	return faults[0]
}

// Check is an UnfitError if no disk is fit for new replicas.
func (s *Set) Check() (first error) {
	for _, d := range s.disks {
		err := d.Check()
		if err == nil {
			return nil
		}
		first = cmp.Or(first, err)
	}
	return UnfitError{first}
}

// Used reports whether the disks may have replicas.
func (s *Set) Used() bool {
	return slices.ContainsFunc(s.disks, func(d *disk) bool { return d.store.Used() })
}

// Changed reports whether replicas may have gone or come back since the last call.
func (s *Set) Changed() (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.disks {
		out := s.outOfService(d) != nil
		changed, d.wasOut = d.store.Swapped() || out != d.wasOut || changed, out
	}
	if changed {
		s.located.Purge()
	}
	return changed
}

// Create is segment.Store.Create on a disk that is drawn in proportion to its free space.
func (s *Set) Create(segmentID, id uint64, compaction bool) (*segment.Writer, error) {
	if s.located.Contains(id) { // a second file on another disk would hide the first
		return nil, errs.E(errs.Exists, "create segment", "", fmt.Errorf("replica %d exists", id))
	}
	var failed, unfit error
	for _, d := range s.drawn() {
		if err := d.Check(); err != nil {
			unfit = cmp.Or(unfit, err)
			continue
		}
		file, err := d.store.Create(segmentID, id, compaction)
		if err == nil {
			s.located.Add(id, d)
			return file, nil
		}
		failed = cmp.Or(failed, err)
	}
	return nil, cmp.Or[error](failed, UnfitError{unfit})
}

// drawn returns the disks in the order in which they are tried.
func (s *Set) drawn() []*disk {
	if len(s.disks) == 1 {
		return s.disks
	}
	draws := make(map[*disk]float64, len(s.disks))
	for _, d := range s.disks {
		if free, _ := d.free(); free > 0 {
			draws[d] = float64(free) / rand.ExpFloat64()
		} else {
			draws[d] = -rand.Float64()
		}
	}
	return slices.SortedFunc(slices.Values(s.disks), func(a, b *disk) int { return cmp.Compare(draws[b], draws[a]) })
}

// find returns the disk of a replica. If none has it, that is one which fails, or any.
func (s *Set) find(id uint64) *disk {
	if len(s.disks) == 1 {
		return s.disks[0]
	}
	if d, ok := s.located.Get(id); ok {
		return d
	}
	for _, faulty := range []bool{false, true} {
		for _, d := range s.disks {
			if (d.Fault() != nil) == faulty && d.store.Length(id) > 0 {
				s.located.Add(id, d)
				return d
			}
		}
	}
	return s.disks[max(slices.IndexFunc(s.disks, func(d *disk) bool { return d.Fault() != nil }), 0)]
}

// Read is that of segment.Store. A disk that fails is tried too: it may have the only copy.
func (s *Set) Read(p []byte, replica uint64, span block.Span) error {
	return s.find(replica).store.Read(p, replica, span)
}

// ReadRecords is that of segment.Store.
func (s *Set) ReadRecords(buf []byte, segmentID, replica uint64, position, end int64) ([]byte, error) {
	return s.find(replica).store.ReadRecords(buf, segmentID, replica, position, end)
}

// Verify is that of segment.Store.
func (s *Set) Verify(buf []byte, segmentID, replica uint64, end int64) error {
	d := s.find(replica)
	if err := s.outOfService(d); err != nil {
		return err
	}
	return d.store.Verify(buf, segmentID, replica, end)
}

// Length is that of segment.Store.
func (s *Set) Length(id uint64) int64 { return s.find(id).store.Length(id) }

// List returns the IDs of the replicas, ascending. It fails only if no disk can be listed.
func (s *Set) List() (ids []uint64, _ error) {
	var failures []error
	for _, d := range s.disks {
		some, err := []uint64(nil), s.outOfService(d)
		if err == nil {
			some, err = d.store.List()
		}
		if ids = append(ids, some...); err != nil {
			failures = append(failures, err)
		}
	}
	if len(failures) == len(s.disks) {
		return nil, failures[0]
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

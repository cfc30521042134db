package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"

	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/internal/vfs"
)

const (
	dataSuffix    = ".data"
	journalSuffix = ".journal"
	tempSuffix    = ".new"
)

// ErrLost says that writes which were acknowledged are not there any more.
var ErrLost = errs.E(errs.Corrupt, "", "", errors.New("what was written is lost")).
	WithHint("the worker's host was restarted, or did not hear of the writer for minutes; write the file again")

var errCapacity = errors.New("the files that are being written fill")

// IsFull reports whether an error is for want of space, which other drafts may give back.
func IsFull(err error) bool { return errors.Is(err, errCapacity) || full(err) }

// Config says where drafts are kept.
type Config struct {
	FS  vfs.FS
	Dir string // made with the first draft
	// Needs is a file without which Dir is not made, since its disk is away; may be empty.
	Needs    string
	Capacity int64 // bytes
	// BootID changes when the kernel is started, and with it loses what it had not written.
	BootID string
}

// Store is a directory of drafts. It is safe for concurrent use.
type Store struct {
	cfg Config

	mu     sync.Mutex
	used   int64
	failed error
}

// Open returns the store and the drafts that an earlier run left in it, also the kept ones. The
// caller ends each draft by Close or Remove. A directory that cannot be read makes a store that
// has failed.
func Open(cfg Config) (*Store, []*Draft) {
	s := &Store{cfg: cfg}
	var drafts []*Draft
	whole := make(map[string]bool)
	// What is left of a draft in the other directory is from a move that was cut off.
	for _, kept := range []bool{true, false} {
		for _, id := range s.ids((&Draft{s: s, kept: kept}).dir()) {
			if d := s.recover(id, kept); whole[id] || kept && errors.Is(d.err, fs.ErrNotExist) {
				_ = d.Remove() // or the next run does
			} else {
				whole[id], drafts = true, append(drafts, d)
			}
		}
	}
	return s, drafts
}

// ids returns the drafts of which a directory has a file.
func (s *Store) ids(dir string) (ids []string) {
	names, err := s.cfg.FS.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.failed = err
	}
	for _, name := range names {
		if id, suffix, _ := strings.Cut(name.Name(), "."); ValidID(id) && ("."+suffix == dataSuffix || "."+suffix == journalSuffix) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ValidID reports whether id can name a draft: it has 16 to 64 letters and digits.
func ValidID(id string) bool {
	return len(id) >= 16 && len(id) <= 64 && !strings.ContainsFunc(id, func(r rune) bool {
		return (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	})
}

func (s *Store) recover(id string, kept bool) *Draft {
	d := &Draft{s: s, id: id, kept: kept, sums: pageSums{broken: true}}
	err := d.open(0)
	if d.journal != nil {
		err = errors.Join(err, d.replay())
	}
	if err != nil {
		d.err = fmt.Errorf("%w: %w", ErrLost, err)
	}
	d.settle()
	return d
}

// Create makes a draft that begins with the baseLength bytes of its base version. note is
// kept for the caller.
func (s *Store) Create(id string, baseLength int64, note []byte) (*Draft, error) {
	return s.create(&Draft{s: s, id: id, size: baseLength, baseEnd: baseLength, note: note})
}

func (s *Store) create(d *Draft) (*Draft, error) {
	s.mu.Lock()
	failed := s.failed
	s.mu.Unlock()
	switch {
	case failed != nil:
		return nil, errs.E(errs.Unavailable, "make a draft in", s.cfg.Dir, failed).WithHint("check the disk, then restart the worker")
	case !ValidID(d.id):
		return nil, errs.E(errs.Invalid, "make a draft", "", fmt.Errorf("%.80q is no ID", d.id))
	}
	if err := d.reserve(d.cost()); err != nil {
		return nil, err
	}
	err := s.makeDir()
	if err == nil {
		err = d.open(os.O_CREATE | os.O_EXCL)
	}
	if err == nil {
		err = d.log(d.snapshot())
	}
	if err != nil {
		return nil, errors.Join(s.diskError(err), d.Remove())
	}
	return d, nil
}

func (s *Store) makeDir() error {
	if s.cfg.Needs != "" {
		if _, err := s.cfg.FS.Stat(s.cfg.Needs); err != nil {
			return err
		}
	}
	return s.cfg.FS.MkdirAll(s.cfg.Dir, 0o700)
}

// Used returns how many bytes of the capacity are taken.
func (s *Store) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

// fail notes that the disk did not take what was written.
func (s *Store) fail(err error) error {
	if !full(err) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.failed = err
	}
	return s.diskError(err)
}

// reserve takes n more bytes of the capacity for the draft.
func (d *Draft) reserve(n int64) error {
	s := d.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if n > 0 && s.used+n > s.cfg.Capacity+d.overdraft {
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("%w the %v of %s", errCapacity, size.Bytes(s.cfg.Capacity), s.cfg.Dir)).
			WithHint("raise worker.drafts_capacity")
	}
	s.used += n
	d.charged += n
	return nil
}

// Room returns the space that the draft takes of the capacity, in bytes. It never waits for the
// disk.
func (d *Draft) Room() int64 {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	return d.charged
}

// settle charges the draft with what it takes now.
func (d *Draft) settle() { d.charge(d.cost()) }

func (d *Draft) charge(total int64) {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	d.s.used += total - d.charged
	d.charged = total
}

package segment

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

const (
	// Appends leave free one part in reserveShare of the disk, and at most maxReserve bytes.
	// Compaction, which needs space to free more, leaves half of that.
	reserveShare = 20
	maxReserve   = 1 << 30

	suffix = ".seg"
	// markerName is an empty file that warns people, and whose absence tells that the directory was lost.
	markerName = "DO-NOT-DELETE"
)

// Store is a directory of replicas of segments. It is safe for concurrent use.
type Store struct {
	fs      vfs.FS
	dir     string
	buffers sync.Pool // *recordBuffer
	prepare sync.Mutex
	ready   bool         // the directory exists, and so it does after a power cut
	marker  markerID     // as it was when it was last made or looked at
	losses  atomic.Int64 // how often a directory with a marker has gone
}

// markerID tells one marker from another. The zero value is none.
type markerID struct {
	there bool
	made  int64
	inode uint64
}

type recordBuffer [block.RecordHeader + block.MaxRecord]byte

// NewStore touches no disk: the directory is made for the first segment.
func NewStore(fsys vfs.FS, dir string) *Store {
	return &Store{fs: fsys, dir: dir, buffers: sync.Pool{New: func() any { return new(recordBuffer) }}}
}

func (s *Store) name(id uint64) string {
	return filepath.Join(s.dir, fmt.Sprintf("%016x%s", id, suffix))
}

// Used reports whether the store may have segments.
func (s *Store) Used() bool {
	_, err := s.fs.Stat(s.dir)
	return !errors.Is(err, fs.ErrNotExist)
}

// Free returns how many more bytes the store takes.
func (s *Store) Free() (int64, error) { return s.free(false) }

func (s *Store) free(compaction bool) (int64, error) {
	for dir := s.dir; ; dir = filepath.Dir(dir) {
		space, err := s.fs.Statfs(dir)
		if !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			if space.TotalInodes > 0 && space.FreeInodes == 0 {
				return 0, err
			}
			reserve := min(space.Total/reserveShare, maxReserve)
			if compaction {
				reserve /= 2
			}
			return max(space.Free-reserve, 0), err
		}
	}
}

// Create begins the replica id of a segment. One for compaction may use a part of the reserve.
func (s *Store) Create(segment, id uint64, compaction bool) (*Writer, error) {
	const op = "create segment"
	if err := s.MakeDir(); err != nil {
		return nil, diskError(op, s.dir, err)
	}
	losses := s.losses.Load()
	f, err := s.fs.OpenFile(s.name(id), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrNotExist) { // not Corrupt, which a repair takes for damage of its source
		err = errors.New("its directory has gone")
	}
	if err != nil {
		return nil, diskError(op, s.name(id), err)
	}
	if _, err := f.WriteAt(Header(segment), 0); err != nil {
		// Without the file another attempt can succeed.
		_, left := s.Remove(id)
		return nil, errors.Join(diskError(op, s.name(id), err), f.Close(), left)
	}
	return &Writer{store: s, segment: segment, id: id, compaction: compaction, losses: losses, file: f, length: Start}, nil
}

// MakeDir makes the directory, so that it lasts.
func (s *Store) MakeDir() error {
	s.prepare.Lock()
	defer s.prepare.Unlock()
	if s.ready {
		return nil
	}
	if err := s.fs.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	if marker, err := s.fs.OpenFile(filepath.Join(s.dir, markerName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
		_ = marker.Close() // it is empty
		if !s.marker.there {
			s.marker = s.readMarker()
		}
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	for dir := s.dir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		// A directory that may not be read was not made by this user.
		if err := s.fs.SyncDir(filepath.Dir(dir)); errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) {
			break
		} else if err != nil {
			return err
		}
	}
	s.ready = true
	return nil
}

// Swapped reports whether the directory is another one than at the last call: it was deleted, or a
// disk was unmounted or mounted. Writers in the old one confirm nothing more.
func (s *Store) Swapped() bool {
	s.prepare.Lock()
	defer s.prepare.Unlock()
	was := s.marker
	if s.marker = s.readMarker(); was.there && s.marker != was {
		s.losses.Add(1)
	}
	s.ready = s.ready && s.marker.there && s.marker == was
	return s.marker != was
}

func (s *Store) readMarker() markerID {
	info, err := s.fs.Stat(filepath.Join(s.dir, markerName))
	if err != nil {
		return markerID{}
	}
	id := markerID{there: true, made: info.ModTime().UnixNano()}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		id.inode = st.Ino
	}
	return id
}

// List returns the IDs of all replicas, ascending.
func (s *Store) List() (ids []uint64, _ error) {
	entries, err := s.fs.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, diskError("list segments in", s.dir, err)
	}
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), suffix); ok {
			if id, err := strconv.ParseUint(name, 16, 64); err == nil {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return ids, nil
}

// Length returns the size of a replica's file; 0 if it cannot be found out.
func (s *Store) Length(id uint64) int64 {
	info, err := s.fs.Stat(s.name(id))
	if err != nil {
		return 0
	}
	return info.Size()
}

// Remove deletes replicas for good, and returns those that are gone, also if it fails for others.
// Those that are missing are no error.
func (s *Store) Remove(ids ...uint64) (gone []uint64, failed error) {
	for _, id := range ids {
		if err := s.fs.Remove(s.name(id)); err == nil || errors.Is(err, fs.ErrNotExist) {
			gone = append(gone, id)
		} else {
			failed = diskError("remove segment", s.name(id), err)
		}
	}
	if err := s.fs.SyncDir(s.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, diskError("remove segments in", s.dir, err)
	}
	return gone, failed
}

// DiskError is the cause of an error of the disk itself, such as EIO or a file that has gone.
type DiskError string

func (e DiskError) Error() string { return string(e) }

// diskError classifies a failure of the disk. It is never errs.NotFound or errs.Permission,
// which would be taken to be about a user's file.
func diskError(op, name string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	_, classified := errors.AsType[*errs.Error](err)
	switch {
	case err == nil || classified:
		return errs.Wrap(err, op, name)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return errs.E(errs.NoSpace, op, name, err).WithHint("remove files, or add a worker")
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, io.EOF):
		return errs.E(errs.Corrupt, op, name, DiskError("it is missing or empty")).WithHint("is the disk of worker.durable_dir mounted?")
	default:
		return errs.E(errs.Unknown, op, name, DiskError(err.Error())).WithHint("check worker.durable_dir and its disk")
	}
}

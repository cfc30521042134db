package segment

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

const (
	// Appends leave free one part in reserveShare of the disk, and at most maxReserve bytes.
	reserveShare = 20
	maxReserve   = 1 << 30
)

// Store is a directory of segments. It is safe for concurrent use.
type Store struct {
	fs      vfs.FS
	dir     string
	buffers sync.Pool // *recordBuffer
	prepare sync.Mutex
	ready   bool // the directory exists, and so it does after a power cut
}

type recordBuffer [block.RecordHeader + block.MaxRecord]byte

// NewStore touches no disk: the directory is made for the first segment.
func NewStore(fsys vfs.FS, dir string) *Store {
	return &Store{fs: fsys, dir: dir, buffers: sync.Pool{New: func() any { return new(recordBuffer) }}}
}

func (s *Store) name(id uint64) string { return filepath.Join(s.dir, fmt.Sprintf("%016x.seg", id)) }

// Used reports whether the store may have segments.
func (s *Store) Used() bool {
	_, err := s.fs.Stat(s.dir)
	return !errors.Is(err, fs.ErrNotExist)
}

// Free returns how many more bytes the store takes.
func (s *Store) Free() (int64, error) {
	for dir := s.dir; ; dir = filepath.Dir(dir) {
		space, err := s.fs.Statfs(dir)
		if !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			return max(space.Free-min(space.Total/reserveShare, maxReserve), 0), err
		}
	}
}

// Create begins a segment.
func (s *Store) Create(id uint64) (*Writer, error) {
	const op = "create segment"
	if err := s.makeDir(); err != nil {
		return nil, diskError(op, s.dir, err)
	}
	f, err := s.fs.OpenFile(s.name(id), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, diskError(op, s.name(id), err)
	}
	if _, err := f.WriteAt(headerOf(id), 0); err != nil {
		// Without the file another attempt can succeed.
		return nil, errors.Join(diskError(op, s.name(id), err), f.Close(), s.Remove([]uint64{id}))
	}
	return &Writer{store: s, id: id, file: f, length: fileHeader}, nil
}

func (s *Store) makeDir() error {
	s.prepare.Lock()
	defer s.prepare.Unlock()
	if s.ready {
		return nil
	}
	if err := s.fs.MkdirAll(s.dir, 0o700); err != nil {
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

// Read fills p with the bytes of a span, which has as many.
func (s *Store) Read(p []byte, span block.Span) error {
	name := s.name(span.Segment)
	if len(p) > 0 && (!span.Valid() || int64(len(p)) > span.Length) {
		return errs.E(errs.Invalid, "read segment", name, fmt.Errorf("the extent %v is not valid for %d bytes", span, len(p)))
	}
	f, err := s.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return diskError("read segment", name, err)
	}
	defer f.Close()
	return diskError("read segment", name, s.read(f, p, span))
}

func (s *Store) read(f vfs.File, p []byte, span block.Span) error {
	buf := s.buffers.Get().(*recordBuffer) //nolint:forcetypeassert // the pool holds nothing else
	defer s.buffers.Put(buf)
	for at, skip := span.Position, span.Skip; len(p) > 0; at, skip = at+block.RecordHeader+span.Stride, 0 {
		n, err := f.ReadAt(buf[:block.RecordHeader+span.Stride], at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		data, err := parseRecord(span.Segment, at, buf[:n])
		if err == nil && int64(len(data)) < min(skip+int64(len(p)), span.Stride) {
			err = errors.New("it is shorter than its extent")
		}
		if err != nil {
			if err := checkFormat(f); err != nil {
				return err
			}
			return errs.E(errs.Corrupt, "", "", fmt.Errorf("the record at %d is damaged: %w", at, err)).WithHint("check the disk")
		}
		p = p[copy(p, data[skip:]):]
	}
	return nil
}

// Remove deletes segments for good. Those that are missing are no error.
func (s *Store) Remove(ids []uint64) error {
	for _, id := range ids {
		if err := s.fs.Remove(s.name(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return diskError("remove segment", s.name(id), err)
		}
	}
	if err := s.fs.SyncDir(s.dir); !errors.Is(err, fs.ErrNotExist) {
		return diskError("remove segments in", s.dir, err)
	}
	return nil
}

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
		return errs.E(errs.Corrupt, op, name, errors.New("it is missing or empty")).WithHint("is the disk of worker.durable_dir mounted?")
	default:
		return errs.E(errs.Unknown, op, name, errors.New(err.Error())).WithHint("check worker.durable_dir and its disk")
	}
}

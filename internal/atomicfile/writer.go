package atomicfile

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/sys/unix"
)

const (
	// maxBatch limits the files that one sync covers, and those queued for the next.
	// Each holds a descriptor.
	maxBatch = 256
	// Up to fewFiles are synced one by one, since syncfs also waits for the writes of
	// other programs.
	fewFiles = 4
	// maxCleaned limits the directories that are remembered as free of stale temporary
	// files. A forgotten one is scanned again.
	maxCleaned = 4 << 10
)

// WriteError is a failure of the destination's file system.
type WriteError struct {
	Path string
	Err  error
}

// Error names the path and the cause.
func (e *WriteError) Error() string { return e.Path + ": " + e.Err.Error() }

// Unwrap returns the cause.
func (e *WriteError) Unwrap() error { return e.Err }

// writeError wraps err for path. It drops the path in err, which is a temporary one.
func writeError(path string, err error) error {
	if err == nil {
		return nil
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	return &WriteError{path, err}
}

// Writer writes files in and below one directory. It is safe for concurrent use.
type Writer struct {
	dir         string
	root        *os.File
	device      uint64
	anonymous   bool          // use O_TMPFILE
	granularity time.Duration // of the file system's timestamps
	staleAfter  time.Duration

	queue      chan *File // complete files
	stopped    chan struct{}
	dirtyNames atomic.Bool // some names may not be on the disk yet

	mu      sync.Mutex
	cleaned *simplelru.LRU[string, struct{}]
}

// New returns a Writer for an existing directory. Close must be called.
func New(dir string) (*Writer, error) {
	root, err := os.Open(dir) // before the first write: syncfs reports the errors since the open
	if err != nil {
		return nil, err
	}
	device, err := deviceOf(root)
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	// NewLRU fails for a size below one only.
	cleaned, _ := simplelru.NewLRU[string, struct{}](maxCleaned, nil)
	_, err = os.Stat(procFDs)
	w := &Writer{
		dir: dir, root: root, device: device, anonymous: err == nil, staleAfter: staleAfter,
		queue: make(chan *File, maxBatch), stopped: make(chan struct{}), cleaned: cleaned,
	}
	w.granularity = w.probeGranularity()
	go w.run()
	return w, nil
}

// Close waits until all committed files and their names are on disk. No other call may
// be in progress.
func (w *Writer) Close() error {
	close(w.queue)
	<-w.stopped
	var err error
	if w.dirtyNames.Load() {
		err = writeError(w.dir, unix.Syncfs(int(w.root.Fd())))
	}
	return errors.Join(err, w.root.Close())
}

// run commits the queued files in batches.
func (w *Writer) run() {
	defer close(w.stopped)
	batch := make([]*File, 0, maxBatch)
	for f := range w.queue {
		batch = append(batch[:0], f)
		for more := true; more && len(batch) < maxBatch; {
			select {
			case f, more = <-w.queue:
				if more {
					batch = append(batch, f)
				}
			default:
				more = false
			}
		}
		synced := len(batch) > fewFiles && unix.Syncfs(int(w.root.Fd())) == nil // on failure, each file is synced by itself
		for _, f := range batch {
			f.commit(synced)
		}
	}
}

// UpToDate reports whether path is a regular file with that size and modification time.
// It fails if no file can be created there.
func (w *Writer) UpToDate(path string, size int64, mtime time.Time) (bool, error) {
	w.removeStale(filepath.Dir(path))
	fi, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, writeError(path, err)
	case fi.IsDir():
		return false, writeError(path, unix.EISDIR)
	}
	same := !mtime.IsZero() && fi.ModTime().Truncate(w.granularity).Equal(mtime.Truncate(w.granularity))
	return same && fi.Mode().IsRegular() && fi.Size() == size, nil
}

// Mkdir makes a directory unless there is one. It refuses a symbolic link, through which files would land elsewhere.
func (w *Writer) Mkdir(path string, perm fs.FileMode) error {
	err := os.Mkdir(path, perm)
	if err == nil {
		w.dirtyNames.Store(true)
	} else if fi, missing := os.Lstat(path); missing == nil && fi.IsDir() {
		return nil
	} else if missing == nil {
		err = unix.ENOTDIR
	}
	return writeError(path, err)
}

// Symlink puts a symbolic link at path, in place of a file or link. It reports whether that link was there already.
func (w *Writer) Symlink(target, path string) (wasThere bool, _ error) {
	if old, err := os.Readlink(path); err == nil && old == target {
		return true, nil
	}
	w.dirtyNames.Store(true)
	err := os.Symlink(target, path)
	if errors.Is(err, fs.ErrExist) {
		if err = unix.Unlink(path); err == nil {
			err = os.Symlink(target, path)
		}
	}
	return false, writeError(path, err)
}

// MayFit returns false if the file system reports less free space than size. A quota may
// still refuse the file.
func (w *Writer) MayFit(size int64) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(int(w.root.Fd()), &st) != nil || st.Blocks == 0 {
		return true // it does not tell
	}
	return float64(st.Bfree)*float64(st.Frsize) >= float64(size)
}

// CheckSpace tests whether the directory still takes a file of that size. It writes at
// most 1 MiB.
func (w *Writer) CheckSpace(size int64) error {
	f, err := w.create(filepath.Join(w.dir, "x"), 0o600)
	if err == nil {
		defer f.Discard()
		p := make([]byte, min(size, 1<<20))
		_, _ = rand.Read(p) // it never fails; zeros might be compressed away
		if _, err = f.Write(p); err == nil {
			err = f.file.Sync()
		}
	}
	return writeError(w.dir, err)
}

// probeGranularity measures the resolution of the file system's timestamps. Anything
// finer than a millisecond counts as a millisecond.
func (w *Writer) probeGranularity() time.Duration {
	const exact = time.Millisecond
	f, err := w.create(filepath.Join(w.dir, "x"), 0o600)
	if err != nil {
		return exact // Create will report the error
	}
	defer f.Discard()
	odd := time.Unix(1_000_000_001, int64(999*time.Millisecond))
	if f.setMTime(odd) != nil {
		return exact
	}
	fi, err := f.file.Stat()
	if err != nil {
		return exact
	}
	for _, granularity := range []time.Duration{exact, 10 * time.Millisecond, time.Second, 2 * time.Second} {
		if fi.ModTime().Equal(odd.Truncate(granularity)) {
			return granularity
		}
	}
	return exact
}

func deviceOf(f *os.File) (uint64, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return 0, writeError(f.Name(), err)
	}
	return st.Dev, nil
}

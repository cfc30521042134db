package atomicfile

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// procFDs lists the open files of this process. An anonymous file is linked through it.
const procFDs = "/proc/self/fd"

// File is a file that is being written. Commit or Discard ends its use.
type File struct {
	w    *Writer
	path string // its final name
	file *os.File
	temp string // its temporary name; empty if it is anonymous
	done func(error)
}

// Create starts a file that Commit will put at path, and creates missing parent
// directories. Its mode is perm without the umask.
func (w *Writer) Create(path string, perm fs.FileMode) (*File, error) {
	w.removeStale(filepath.Dir(path))
	f, err := w.create(path, perm)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	w.dirtyNames.Store(true)
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil { //nolint:gosec // the user's umask decides
		return nil, writeError(filepath.Dir(path), err)
	}
	return w.create(path, perm)
}

func (w *Writer) create(path string, perm fs.FileMode) (*File, error) {
	f := &File{w: w, path: path}
	dir := filepath.Dir(path)
	var err error
	if w.anonymous {
		f.file, err = os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, perm)
		if err == nil {
			return f, nil
		}
	}
	if !w.anonymous || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EISDIR) || errors.Is(err, unix.EINVAL) {
		f.file, f.temp, err = createTemp(dir, perm)
	}
	if err != nil {
		return nil, writeError(path, err)
	}
	return f, nil
}

// Write implements io.Writer.
func (f *File) Write(p []byte) (int, error) {
	n, err := f.file.Write(p)
	return n, writeError(f.path, err)
}

// Commit queues the file to be synced and named, and blocks while the queue is full.
// done is called once, when the file is on disk under its name or has failed. A zero
// mtime means now.
func (f *File) Commit(ctx context.Context, mtime time.Time, done func(error)) {
	f.done = done
	var err error
	if !mtime.IsZero() {
		err = f.setMTime(mtime)
	}
	if err == nil {
		select {
		case f.w.queue <- f:
			return
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	f.Discard()
	done(err)
}

// Discard drops the file.
func (f *File) Discard() {
	if f.temp != "" {
		_ = os.Remove(f.temp) // the next Writer tries again
	}
	_ = f.file.Close() // nothing of it is wanted
}

// Name returns a path by which the file's attributes can be set before its commit.
func (f *File) Name() string { return cmp.Or(f.temp, f.procPath()) }

// setMTime sets the modification time.
func (f *File) setMTime(t time.Time) error { return writeError(f.path, os.Chtimes(f.Name(), t, t)) }

func (f *File) procPath() string {
	return filepath.Join(procFDs, strconv.Itoa(int(f.file.Fd())))
}

// commit makes the file durable and gives it its name. synced says that the file
// system was synced after the file was complete.
func (f *File) commit(synced bool) {
	device, err := deviceOf(f.file)
	synced = synced && device == f.w.device
	if err == nil {
		err = f.sync(synced)
	}
	if err == nil {
		err = f.publish()
	}
	if err != nil {
		f.Discard()
		f.done(writeError(f.path, err))
		return
	}
	err = f.file.Close()
	if synced {
		f.w.dirtyNames.Store(true)
	} else {
		err = errors.Join(err, syncDir(filepath.Dir(f.path)))
	}
	f.done(writeError(f.path, err))
}

// sync makes sure that all data of the file is on disk. Even after a syncfs it asks for
// the file's own errors, because syncfs does not report lost writes before Linux 5.8.
func (f *File) sync(synced bool) error {
	if !synced {
		return f.file.Sync()
	}
	err := unix.SyncFileRange(int(f.file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE)
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) {
		return f.file.Sync()
	}
	return err
}

// publish gives the file its name, replacing what is there.
func (f *File) publish() error {
	if f.temp == "" {
		err := f.link(f.path)
		if !errors.Is(err, fs.ErrExist) {
			return err
		}
		temp := tempName(filepath.Dir(f.path))
		tryLock(f.file) // before anybody else can see it
		if err := f.link(temp); err != nil {
			return err
		}
		f.temp = temp
	}
	if err := unix.Rename(f.temp, f.path); err != nil { // os.Rename hides that a directory is there
		return err
	}
	f.temp = ""
	return nil
}

func (f *File) link(name string) error {
	return unix.Linkat(unix.AT_FDCWD, f.procPath(), unix.AT_FDCWD, name, unix.AT_SYMLINK_FOLLOW)
}

// syncDir syncs a directory, if its file system supports that.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if err = d.Sync(); errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	return err
}

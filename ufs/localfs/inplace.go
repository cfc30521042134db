package localfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// A write in place keeps the inode, for the file's other names and for the programs that have it open.

// errReplaceIt says that this process may replace a file, but not write to it.
var errReplaceIt = errors.New("the file cannot be opened for writing")

var errBeingWritten = errs.Errorf(errs.Stale, "the file is being written")

// writerByte is locked with fcntl during a write in place. No file is that long.
const writerByte = math.MaxInt64 - 2

// beingWritten reports whether another descriptor has locked writerByte alone.
func beingWritten(fd int) bool {
	l := unix.Flock_t{Type: unix.F_RDLCK, Start: writerByte, Len: 1}
	return unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &l) == nil && l.Type != unix.F_UNLCK && l.Start == writerByte
}

func (p place) beingWritten() bool {
	if a, err := statAt(p.dir, p.name, 0); err != nil || !a.is(unix.S_IFREG) {
		return false
	}
	fd, err := openat(p.dir, p.name, unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return false
	}
	defer node(fd).close()
	return beingWritten(fd)
}

// inPlace has write change the version over of the file at p. The stamp comes last: a file that has it has all bytes.
func (s *Store) inPlace(ctx context.Context, t *tree, p place, d ufs.Draft, over string, write func(*os.File) error) (ufs.Info, error) {
	flags := unix.O_WRONLY | unix.O_NONBLOCK
	if d.Appends {
		flags |= unix.O_APPEND
	}
	var file *os.File
	var info ufs.Info
	finish := func() (err error) {
		if err = write(file); err == nil {
			node(file.Fd()).stamp(d.ID)
			info, err = s.describeAt(t, p, d.Path, fresh)
		}
		return err
	}
	err := locked(ctx, func() error {
		old, err := p.holds(over)
		if err != nil {
			return err
		}
		fd, err := openat(p.dir, p.name, flags)
		if err != nil {
			return whyNotInPlace(old, err)
		}
		file = os.NewFile(uintptr(fd), p.name)
		unlocked := unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: writerByte, Len: 1})
		if unlocked != nil && beingWritten(fd) { // under another name
			return errBeingWritten
		} else if unlocked != nil && !d.Appends {
			return errs.Errorf(errs.Busy, "it has %d hard links, and cannot be locked for a write in place: %w", old.links, unlocked).
				WithHint("does another program hold a lock on it? To change this name alone, write a new file and rename it")
		}
		if old.mode&(unix.S_ISUID|unix.S_ISGID) != 0 {
			_ = node(fd).chmod(old, &old.mode, false) // only root's writes keep these bits, and root may drop them
		}
		if unlocked != nil { // the lock of the directory stands in
			return finish()
		}
		return nil
	}, p)
	if err == nil && info.Tag == "" {
		err = finish()
	}
	_ = file.Close() // what counts was synced
	return info, err
}

// whyNotInPlace returns the error for a file that cannot be opened for writing.
func whyNotInPlace(old attributes, err error) error {
	switch {
	case !errors.Is(err, unix.EACCES) && !errors.Is(err, unix.ETXTBSY):
		return err
	case old.links > 1:
		return errs.Errorf(errs.Permission, "it has %d hard links, and the worker cannot open it for a write in place: %w", old.links, err).
			WithHint("to change this name alone, write a new file and rename it")
	}
	return errReplaceIt
}

// appendTo appends what body has beyond the size of the file.
func appendTo(file *os.File, d ufs.Draft, body io.ReaderAt, from, to int64) error {
	n, tail := node(file.Fd()), io.NewSectionReader(body, from, to-from)
	written, err := io.CopyBuffer(struct{ io.Writer }{file}, tail, make([]byte, min(tail.Size()+1, copySize)))
	if err = cmp.Or(err, n.apply(d.Attr, true), flush(int(n))); err != nil {
		// Take the bytes back, unless another program's follow them.
		if now, _ := statAt(int(n), "", fresh); now.size != from+written || file.Truncate(from) != nil {
			return backend.Unconfirmed(err)
		}
	}
	return err
}

// overwrite gives a file the bytes of a temporary one. It reserves their space first, so that a full disk changes no byte.
func overwrite(file *os.File, d ufs.Draft, from *temp, size int64) error {
	n := node(file.Fd())
	err := uninterrupted(func() error { return unix.Fallocate(int(n), unix.FALLOC_FL_KEEP_SIZE, 0, max(size, 1)) })
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	if _, err = io.Copy(file, from.file); err == nil {
		err = cmp.Or(file.Truncate(size), n.apply(d.Attr, true), flush(int(n)))
	}
	if err != nil {
		return backend.Unconfirmed(fmt.Errorf("the file may be partly overwritten: %w", err))
	}
	return nil
}

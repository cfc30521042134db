package fuse

import (
	"context"
	"errors"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/locktable"
	"millrace/internal/errs"
	"millrace/internal/filelock"
)

// unlockAtEnd bounds the freeing of locks when the mount ends.
const unlockAtEnd = time.Second

// lockFS answers flock(2) and fcntl(2) from the mount's lock table, and passes all other requests on.
// The kernel cannot keep these locks: it does so by node, a file may have several, and other hosts
// have theirs.
type lockFS struct {
	fileSystem

	fs *fsys
}

// lockedFile is the locktable.Descriptor of an open file.
type lockedFile struct {
	fs     fileSystem
	o      *openFile
	header *gofuse.InHeader
	handle uint64
}

func (l lockedFile) Refresh(flock bool) error { return errorOf(l.fs.moveToNewest(l.o, flock)) }

// Commit is an fsync, but not for a mere reader: somebody who ignores locks may be halfway.
func (l lockedFile) Commit(exclusive bool) error {
	if !exclusive && !l.o.writes && l.o.draft == nil {
		return nil
	}
	return errorOf(l.fs.Fsync(nil, &gofuse.FsyncIn{InHeader: *l.header, Fh: l.handle}))
}

func errorOf(status gofuse.Status) error {
	if status == gofuse.OK {
		return nil
	}
	return syscall.Errno(status)
}

// status translates an error of the lock table.
func (l *lockFS) status(o *openFile, err error) gofuse.Status {
	if err != nil && l.fs.req.life.Err() != nil {
		return gofuse.Status(syscall.ENOTCONN)
	} else if errno, ok := err.(syscall.Errno); ok { //nolint:errorlint // a wrapped one is of the network
		return gofuse.Status(errno)
	}
	switch status := l.fs.faults.status("lock", o.node.path(), err); {
	case err == nil, errors.Is(err, locktable.ErrLost), errors.Is(err, errs.Stale):
		return status
	default:
		return gofuse.Status(syscall.ENOLCK)
	}
}

// handle calls answer with the locks of a request's file.
func (l *lockFS) handle(in *gofuse.LkIn, answer func(*locktable.File, *locktable.Request) error) gofuse.Status {
	o, ok := l.fs.files.get(in.Fh)
	if !ok {
		return gofuse.EBADF
	}
	if o.locks.Load() == nil {
		if f, err := l.joinLocks(o); err != nil {
			return l.status(o, err)
		} else if !o.locks.CompareAndSwap(nil, f) {
			f.Leave()
		}
	}
	r := &locktable.Request{
		Owner:      locktable.Owner{ID: in.Owner},
		Range:      filelock.Range{Start: in.Lk.Start, End: min(in.Lk.End, filelock.EOF), Exclusive: in.Lk.Typ == syscall.F_WRLCK},
		Descriptor: lockedFile{l.fileSystem, o, &in.InHeader, in.Fh},
		Path:       o.node.path(), Handle: in.Fh, Flushes: o.flushes, PID: in.Lk.Pid, UID: in.Uid,
	}
	if in.LkFlags&gofuse.FUSE_LK_FLOCK != 0 {
		r.Owner, r.Start, r.End = locktable.Owner{Flock: true, ID: in.Fh}, 0, filelock.EOF
	}
	if in.Lk.Typ == syscall.F_UNLCK {
		return l.status(o, o.locks.Load().Unlock(r))
	}
	return l.status(o, answer(o.locks.Load(), r))
}

// SetLkw waits for a lock. Unlike other requests it ends on any signal, as on a local disk; the
// kernel repeats it if the handler has SA_RESTART. go-fuse starts another reader of requests when
// none is free, so those who wait hold up nobody.
func (l *lockFS) SetLkw(interrupt <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	ctx, cancel := l.fs.req.begin()
	defer cancel()
	l.fs.req.workers.Go(func() {
		select {
		case <-interrupt:
			cancel()
		case <-ctx.Done():
		}
	})
	return l.handle(in, func(f *locktable.File, r *locktable.Request) error { return f.Lock(ctx, r) })
}

func (l *lockFS) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	ctx := l.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	return l.handle(in, func(f *locktable.File, r *locktable.Request) error { return f.TryLock(ctx, r) })
}

func (l *lockFS) GetLk(cancel <-chan struct{}, in *gofuse.LkIn, out *gofuse.LkOut) gofuse.Status {
	if out.Lk.Typ = syscall.F_UNLCK; in.Lk.Typ == syscall.F_UNLCK { // of F_OFD_GETLK, which then asks for its own
		return gofuse.EINVAL
	}
	ctx := l.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	return l.handle(in, func(f *locktable.File, r *locktable.Request) error {
		other, err := f.Test(ctx, r)
		if other != nil {
			if out.Lk = (gofuse.FileLock{Start: other.Start, End: other.End, Typ: syscall.F_RDLCK, Pid: other.PID}); other.Exclusive {
				out.Lk.Typ = syscall.F_WRLCK
			}
		}
		return err
	})
}

// locksOf returns an open file that has asked for a lock, and the locks of its file; else nil.
func (l *lockFS) locksOf(fh uint64) (*openFile, *locktable.File) {
	if l.fs.locks.Empty() {
		return nil, nil
	}
	o, ok := l.fs.files.get(fh)
	if !ok {
		return nil, nil
	}
	return o, o.locks.Load()
}

func (l *lockFS) hasLost(fh uint64) bool {
	_, f := l.locksOf(fh)
	return f != nil && f.Lost(fh)
}

func (l *lockFS) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	if l.hasLost(in.Fh) {
		return nil, gofuse.EIO
	}
	return l.fileSystem.Read(cancel, in, buf)
}

func (l *lockFS) Write(cancel <-chan struct{}, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	if l.hasLost(in.Fh) {
		return 0, gofuse.EIO
	}
	return l.fileSystem.Write(cancel, in, data)
}

func (l *lockFS) Fsync(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	if l.hasLost(in.Fh) {
		return gofuse.EIO
	}
	return l.fileSystem.Fsync(cancel, in)
}

// Flush frees the process's locks of fcntl(2), by whichever descriptor it took them.
func (l *lockFS) Flush(cancel <-chan struct{}, in *gofuse.FlushIn) gofuse.Status {
	status := l.fileSystem.Flush(cancel, in)
	o, f := l.locksOf(in.Fh)
	if o != nil && f == nil {
		f = l.fs.locks.Find(o.lockKey())
	}
	if f == nil {
		return status
	}
	err := f.Flush(in.LockOwner, in.Fh, lockedFile{l.fileSystem, o, &in.InHeader, in.Fh})
	if err == nil && f.Lost(in.Fh) {
		err = locktable.ErrLost
	}
	if status != gofuse.OK {
		return status
	}
	return l.status(o, err)
}

func (l *lockFS) Release(cancel <-chan struct{}, in *gofuse.ReleaseIn) {
	if o, f := l.locksOf(in.Fh); f != nil {
		_ = f.Release(in.Fh, lockedFile{l.fileSystem, o, &in.InHeader, in.Fh}) // no program waits for it, and it was logged
		f.Leave()
	}
	l.fileSystem.Release(cancel, in)
}

func (l *lockFS) end() {
	l.fileSystem.end()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.fs.req.life), unlockAtEnd)
	defer cancel()
	l.fs.locks.Close(ctx)
}

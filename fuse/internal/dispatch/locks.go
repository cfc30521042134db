package dispatch

import (
	"cmp"
	"errors"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/procstatus"
	"millrace/internal/errs"
	"millrace/internal/filelock"
)

// flock(2) and fcntl(2) are answered from the mount's lock table. The kernel cannot keep these locks:
// it does so by node, a file may have several, and other hosts have theirs.

// lockedFile is the locktable.Descriptor of an open file.
type lockedFile struct{ *openfile.Handle }

// Refresh lets `flock FILE COMMAND` lock an outdated descriptor. It reads nothing, and its command opens the file again.
func (l lockedFile) Refresh() error {
	status := l.Ops.MoveToNewest()
	if status == openfile.LockMoved {
		return syscall.ESTALE
	} else if status == gofuse.Status(syscall.ESTALE) && procstatus.Command(l.Opener) == "flock" {
		return nil
	}
	return errorOf(status)
}

// Commit is an fsync, but not for a mere reader: somebody who ignores locks may be halfway.
func (l lockedFile) Commit(exclusive bool) error {
	if !exclusive && !l.Writes {
		return nil
	}
	return commitToUnlock(l.Handle)
}

func commitToUnlock(files ...*openfile.Handle) (err error) {
	for i, h := range files {
		status := h.Ops.CommitToUnlock()
		if status == openfile.CommitTimedOut {
			return &locktable.CommitTimeoutError{Again: func() error { return commitToUnlock(files[i:]...) }}
		}
		err = cmp.Or(err, errorOf(status))
	}
	return err
}

func errorOf(status gofuse.Status) error {
	if status == gofuse.OK {
		return nil
	}
	return syscall.Errno(status)
}

// lockStatus translates an error of the lock table.
func (d *dispatcher) lockStatus(h *openfile.Handle, err error) gofuse.Status {
	if err != nil && d.Req.Life.Err() != nil {
		return gofuse.Status(syscall.ENOTCONN)
	} else if errno, ok := err.(syscall.Errno); ok { //nolint:errorlint // a wrapped one is of the network
		return gofuse.Status(errno)
	}
	switch status := d.Faults.Status("lock", h.Ops.Path(), err); {
	case err == nil, errors.Is(err, locktable.ErrLost), errors.Is(err, errs.Stale), errors.As(err, new(*locktable.CommitTimeoutError)):
		return status
	default:
		return gofuse.Status(syscall.ENOLCK)
	}
}

// withLocks calls answer with the locks of a request's file.
func (d *dispatcher) withLocks(in *gofuse.LkIn, answer func(*locktable.File, *locktable.Request) error) gofuse.Status {
	h, ok := d.Files.Get(in.Fh)
	if !ok {
		return gofuse.EBADF
	}
	if h.Locks.Load() == nil {
		if f, err := h.Ops.JoinLocks(); err != nil {
			return d.lockStatus(h, err)
		} else if !h.Locks.CompareAndSwap(nil, f) {
			f.Leave()
		}
	}
	r := &locktable.Request{
		ID:    in.Owner,
		Start: in.Lk.Start, End: min(in.Lk.End, filelock.EOF), Exclusive: in.Lk.Typ == syscall.F_WRLCK,
		Descriptor: d.descriptor(h),
		Path:       h.Ops.Path(), Handle: in.Fh, Flushes: h.Flushes, PID: in.Lk.Pid, UID: in.Uid, Thread: in.Pid,
	}
	if in.LkFlags&gofuse.FUSE_LK_FLOCK != 0 {
		r.Owner, r.Start, r.End = locktable.Owner{Flock: true, ID: in.Fh}, 0, filelock.EOF
	}
	if in.Lk.Typ == syscall.F_UNLCK {
		return d.lockStatus(h, h.Locks.Load().Unlock(r))
	}
	return d.lockStatus(h, answer(h.Locks.Load(), r))
}

// SetLkw waits for a lock. Unlike other requests it ends on any signal, as on a local disk; the
// kernel repeats it if the handler has SA_RESTART. go-fuse starts another reader of requests when
// none is free, so those who wait hold up nobody.
func (d *dispatcher) SetLkw(interrupt <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	ctx, cancel := d.Req.Begin()
	defer cancel()
	d.Req.Workers.Go(func() {
		select {
		case <-interrupt:
			cancel()
		case <-ctx.Done():
		}
	})
	return d.withLocks(in, func(f *locktable.File, r *locktable.Request) error { return f.Lock(ctx, r) })
}

func (d *dispatcher) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	ctx := d.Req.Context(cancel, in.Pid)
	defer ctx.End()
	return d.withLocks(in, func(f *locktable.File, r *locktable.Request) error { return f.TryLock(ctx, r) })
}

func (d *dispatcher) GetLk(cancel <-chan struct{}, in *gofuse.LkIn, out *gofuse.LkOut) gofuse.Status {
	if out.Lk.Typ = syscall.F_UNLCK; in.Lk.Typ == syscall.F_UNLCK { // of F_OFD_GETLK, which then asks for its own
		return gofuse.EINVAL
	}
	ctx := d.Req.Context(cancel, in.Pid)
	defer ctx.End()
	return d.withLocks(in, func(f *locktable.File, r *locktable.Request) error {
		other, err := f.Test(ctx, r)
		if other != nil {
			if out.Lk = (gofuse.FileLock{Start: other.Start, End: other.End, Typ: syscall.F_RDLCK, Pid: other.PID}); other.Exclusive {
				out.Lk.Typ = syscall.F_WRLCK
			}
		}
		return err
	})
}

func (d *dispatcher) flushLocks(h *openfile.Handle, in *gofuse.FlushIn) error {
	f := h.Locks.Load()
	if f == nil && !d.Locks.Empty() {
		f = d.Locks.Find(h.Ops.LockKey())
	}
	if f == nil {
		return nil
	}
	err := f.Flush(in.LockOwner, in.Fh, d.descriptor(h))
	if err == nil && f.Lost(in.Fh) {
		return locktable.ErrLost
	}
	return err
}

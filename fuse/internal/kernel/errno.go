package kernel

import (
	"errors"
	"log/slog"
	"path"
	"sync"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"millrace/internal/errs"
)

// Errno returns what a program that uses the mount sees of an error
// of that kind. This is the one place where kinds become errno.
func Errno(kind errs.Kind) syscall.Errno {
	switch kind {
	case errs.NotFound:
		return syscall.ENOENT
	case errs.Permission:
		return syscall.EACCES
	case errs.Stale:
		return syscall.ESTALE
	case errs.Invalid:
		return syscall.EINVAL
	case errs.Exists:
		return syscall.EEXIST
	case errs.NotDir:
		return syscall.ENOTDIR
	case errs.IsDir:
		return syscall.EISDIR
	case errs.NotEmpty:
		return syscall.ENOTEMPTY
	case errs.NoSpace:
		return syscall.ENOSPC
	case errs.Canceled:
		return syscall.EINTR
	case errs.Unsupported, errs.Archived:
		return syscall.EOPNOTSUPP
	case errs.ReadOnly:
		return syscall.EROFS
	case errs.CrossStore:
		return syscall.EXDEV
	case errs.Busy:
		return syscall.EBUSY
	// The cluster could not answer in the time that the client gave it. EAGAIN
	// would be truer for some, but means "would block" to programs.
	case errs.NotLeader, errs.Unavailable, errs.Throttled, errs.Timeout, errs.NotCached, errs.Incompatible:
		return syscall.EIO
	case errs.Corrupt, errs.Internal, errs.Unknown:
		return syscall.EIO
	default:
		return syscall.EIO
	}
}

// FaultLog tells the operator why programs get errors: one line when it begins,
// by the kind of error and the directory, and the next when there was none for a
// while; a few lines a second altogether.
type FaultLog struct {
	log   *slog.Logger
	limit *rate.Limiter

	mu   sync.Mutex
	last map[fault]time.Time
}

// fault is what one line is logged for.
type fault struct {
	errno syscall.Errno
	dir   string
}

const (
	// faultQuiet is after how long without an error the next one is a new fault.
	faultQuiet = 10 * time.Minute
	maxFaults  = 1024 // remembered
)

// NewFaultLog returns one that writes to log.
func NewFaultLog(log *slog.Logger) *FaultLog {
	return &FaultLog{log: log, limit: rate.NewLimiter(5, 20), last: make(map[fault]time.Time)}
}

// Status translates err, and logs it unless it is the program's own affair.
func (l *FaultLog) Status(op, name string, err error) gofuse.Status {
	if err == nil {
		return gofuse.OK
	}
	errno := Errno(errs.KindOf(err))
	if errors.Is(err, syscall.EFBIG) {
		errno = syscall.EFBIG
	} else if errno == syscall.EBUSY && errors.Is(err, syscall.EMFILE) {
		errno = syscall.EMFILE
	}
	if needsOperator(op, errno) && l.begins(fault{errno, path.Dir(name)}, time.Now()) {
		l.log.Warn("programs get errors",
			slog.String("errno", unix.ErrnoName(errno)), slog.String("op", op), slog.String("path", name), slog.Any("error", err))
	}
	return gofuse.Status(errno)
}

// ChangeStatus is Status for a change, which only the end of the mount cancels. That must not be EINTR,
// which musl takes for a success of close(2).
func (l *FaultLog) ChangeStatus(op, name string, err error) gofuse.Status {
	if status := l.Status(op, name, err); status != gofuse.EINTR {
		return status
	}
	return gofuse.Status(syscall.ENOTCONN)
}

// needsOperator reports whether somebody has to know of an error beside the program that
// gets it. Others are answers: that nothing is there, or that it is a directory.
func needsOperator(op string, errno syscall.Errno) bool {
	switch errno {
	case syscall.EOPNOTSUPP: // programs probe for extended attributes, but every file should be readable: this one is archived
		return op == "open" || op == "read"
	case syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.EINTR, syscall.EROFS, syscall.EINVAL,
		syscall.EEXIST, syscall.ENOTEMPTY, syscall.EXDEV:
		return false
	default:
		return true
	}
}

// begins notes an error, and reports whether it is the first for long.
func (l *FaultLog) begins(f fault, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, known := l.last[f]
	if known && now.Sub(at) < faultQuiet {
		l.last[f] = now
		return false
	}
	if !l.limit.AllowN(now, 1) {
		return false
	}
	if len(l.last) >= maxFaults {
		clear(l.last)
	}
	l.last[f] = now
	return true
}

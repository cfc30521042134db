package pathfs

import (
	"log/slog"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// What a writable mount cannot do, programs often report badly or not at all. So the log
// explains it, once for each kind of call.

// unsupported answers a call that cannot be done with status. op is a constant.
func (w *Through) unsupported(op, p, cause string, status gofuse.Status) gofuse.Status {
	if _, logged := w.explained.LoadOrStore(op, true); logged {
		return status
	}
	w.Log.Warn("a program asked for what the mount cannot do; further calls of this kind are not logged",
		slog.String("op", op), slog.String("path", p), slog.String("cause", cause), slog.String("result", errnoName(syscall.Errno(status))))
	return status
}

// errnoName prefers EOPNOTSUPP, which the docs use, to its synonym ENOTSUP.
func errnoName(errno syscall.Errno) string {
	if errno == syscall.EOPNOTSUPP {
		return "EOPNOTSUPP"
	}
	return unix.ErrnoName(errno)
}

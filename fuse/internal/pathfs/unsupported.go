package pathfs

import (
	"log/slog"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
)

// What a writable mount cannot do, programs often report badly or not at all. So the log
// explains it, once for each kind of call.

// unsupported answers a call that cannot be done with status, which is OK if the call is
// ignored. op is a constant.
func (w *Through) unsupported(op, p, cause string, status gofuse.Status) gofuse.Status {
	if _, logged := w.explained.LoadOrStore(op, true); logged {
		return status
	}
	result := "success without effect"
	if status != gofuse.OK {
		result = errnoName(syscall.Errno(status))
	}
	w.Log.Warn("a program asked for what the mount cannot do; further calls of this kind are not logged",
		slog.String("op", op), slog.String("path", p), slog.String("cause", cause), slog.String("result", result))
	return status
}

// errnoName prefers EOPNOTSUPP, which the docs use, to its synonym ENOTSUP.
func errnoName(errno syscall.Errno) string {
	if errno == syscall.EOPNOTSUPP {
		return "EOPNOTSUPP"
	}
	return unix.ErrnoName(errno)
}

// unsupportedAttr answers a change of attributes in an under-store that keeps none.
func (w *Through) unsupportedAttr(p string, c client.AttrChange, strict bool) gofuse.Status {
	status := gofuse.OK
	if strict {
		status = gofuse.ENOTSUP
	}
	if c.Mode != nil {
		w.unsupported("chmod", p, "this under-store keeps no modes", status)
	}
	if c.UID != nil || c.GID != nil {
		w.unsupported("chown", p, "this under-store keeps no owners", status)
	}
	if c.ATime != nil || c.MTime != nil {
		w.unsupported("utimes", p, "this under-store keeps no times but that of the last write", status)
	}
	return status
}

package kernel

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/internal/errs"
)

func TestErrno(t *testing.T) {
	want := map[errs.Kind]syscall.Errno{
		errs.Unknown: syscall.EIO, errs.NotFound: syscall.ENOENT, errs.Permission: syscall.EACCES,
		errs.Stale: syscall.ESTALE, errs.Invalid: syscall.EINVAL, errs.Exists: syscall.EEXIST,
		errs.NotDir: syscall.ENOTDIR, errs.IsDir: syscall.EISDIR, errs.NotEmpty: syscall.ENOTEMPTY,
		errs.NoSpace: syscall.ENOSPC, errs.NotLeader: syscall.EIO, errs.Corrupt: syscall.EIO,
		errs.Unavailable: syscall.EIO, errs.Throttled: syscall.EIO, errs.Timeout: syscall.EIO,
		errs.Canceled: syscall.EINTR, errs.Unsupported: syscall.EOPNOTSUPP, errs.ReadOnly: syscall.EROFS,
		errs.NotCached: syscall.EIO, errs.Busy: syscall.EBUSY, errs.Internal: syscall.EIO, 4711: syscall.EIO,
		errs.CrossStore: syscall.EXDEV,
	}
	for kind, errno := range want {
		if got := Errno(kind); got != errno {
			t.Errorf("%v: %v, want %v", kind, got, errno)
		}
	}
}

func TestFaultLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		l := NewFaultLog(slog.New(slog.NewTextHandler(&out, nil)))
		lines := func() int { return strings.Count(out.String(), "\n") }
		if st := l.Status("read", "/x", nil); st != gofuse.OK {
			t.Error(st)
		}
		for i := range 30 { // for longer than it is remembered
			if st := l.Status("read", fmt.Sprint("/d/", i), errs.E(errs.Unavailable, "read", "/x", nil)); st != gofuse.EIO {
				t.Error(st)
			}
			time.Sleep(faultQuiet / 10)
		}
		if st := l.Status("read", "/d/y", errs.NotFound); st != gofuse.ENOENT {
			t.Error(st)
		}
		if lines() != 1 {
			t.Errorf("log:\n%s", out.String())
		}
		for range 3 {
			if st := l.Status("read", "/d/x", errs.E(errs.Permission, "get", "s3://b/d/x", errors.New("AccessDenied"))); st != gofuse.EACCES {
				t.Error(st)
			}
		}
		if s := out.String(); lines() != 2 || !strings.Contains(s, "errno=EACCES op=read path=/d/x") || !strings.Contains(s, "AccessDenied") {
			t.Errorf("log:\n%s", s)
		}
		time.Sleep(faultQuiet)
		l.Status("read", "/d/x", errors.New("what is this"))
		if lines() != 3 {
			t.Errorf("log:\n%s", out.String())
		}
		for i := range 10 * maxFaults {
			l.Status("read", fmt.Sprint("/", i, "/x"), io.ErrUnexpectedEOF)
		}
		if n := lines(); n > 50 || len(l.last) > maxFaults {
			t.Errorf("%d lines, %d faults", n, len(l.last))
		}
	})
}

// TestFaultLogArchived: EOPNOTSUPP is logged where it keeps a program from reading a file.
func TestFaultLogArchived(t *testing.T) {
	err := errs.E(errs.Archived, "get", "s3://b/d/x", errors.New("InvalidObjectState"))
	for op, want := range map[string]bool{"read": true, "open": true, "getxattr": false, "setattr": false} {
		var out strings.Builder
		if st := NewFaultLog(slog.New(slog.NewTextHandler(&out, nil))).Status(op, "/d/x", err); st != gofuse.ENOTSUP {
			t.Errorf("%s: %v", op, st)
		}
		s := out.String()
		if logged := strings.Contains(s, "op="+op+" path=/d/x") && strings.Contains(s, "InvalidObjectState"); logged != want {
			t.Errorf("%s: the log is %q", op, s)
		}
	}
}

package fuse

import (
	"context"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/namecache"
	"millrace/internal/errs"
)

func TestCommitThatTheEndCutsOffIsNotEINTR(t *testing.T) {
	t.Parallel()
	w := &writable{fsys: &fsys{entries: namecache.New(1<<20, nil, nil), faults: newFaultLog(slogDiscard())}}
	if got := w.refused("commit", "/f", errs.Wrap(context.Canceled, "write", "/f")); got != gofuse.Status(syscall.ENOTCONN) {
		t.Errorf("got %v, want ENOTCONN", got)
	}
}

func TestLogNamesTheKernelForSharedMappings(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	w := &writable{fsys: &fsys{log: slog.New(slog.NewTextHandler(&log, nil))}}
	if w.checkKernel(gofuse.CAP_DIRECT_IO_ALLOW_MMAP); log.Len() > 0 {
		t.Errorf("of a kernel that can, the log says %q", &log)
	}
	if w.checkKernel(gofuse.CAP_FLOCK_LOCKS); !strings.Contains(log.String(), "Linux 6.6") {
		t.Errorf("of a kernel that cannot, the log says %q", &log)
	}
}

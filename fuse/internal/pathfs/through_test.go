package pathfs

import (
	"context"
	"syscall"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/fusetest"
	"millrace/internal/errs"
)

func TestCommitThatTheEndCutsOffIsNotEINTR(t *testing.T) {
	t.Parallel()
	w := newThrough(newRig(t, fusetest.NewClient(0)).FS, nil)
	if got := w.refused("commit", "/f", errs.Wrap(context.Canceled, "write", "/f")); got != gofuse.Status(syscall.ENOTCONN) {
		t.Errorf("got %v, want ENOTCONN", got)
	}
}

package fuse

import (
	"log/slog"
	"strings"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

func TestLogNamesTheKernelForSharedMappings(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	if checkKernel(logger, gofuse.CAP_DIRECT_IO_ALLOW_MMAP); log.Len() > 0 {
		t.Errorf("of a kernel that can, the log says %q", &log)
	}
	if checkKernel(logger, gofuse.CAP_FLOCK_LOCKS); !strings.Contains(log.String(), "Linux 6.6") {
		t.Errorf("of a kernel that cannot, the log says %q", &log)
	}
}

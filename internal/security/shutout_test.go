package security

import (
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDirectoryOfAnotherUserIsAWarning(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Dir = t.TempDir()
	warnings := func(role Role) string {
		tr, err := Open(cfg, role, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(tr.Warnings())
	}
	if got := warnings(Worker); got != "[]" {
		t.Errorf("of an empty directory: %s", got)
	}
	if err := os.Chmod(cfg.Dir, 0); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.Chmod(cfg.Dir, 0o700) }()
	runtime.LockOSThread() // root is somebody else to the file system, on this thread
	defer runtime.UnlockOSThread()
	defer func() { _ = unix.Setfsuid(os.Geteuid()) }()
	if err := unix.Setfsuid(65534); err != nil {
		t.Fatal(err)
	}
	if got := warnings(Worker); !strings.Contains(got, "may not look into "+cfg.Dir) {
		t.Errorf("a worker is told %s", got)
	}
	if got := warnings(Client); got != "[]" {
		t.Errorf("a client is told %s", got)
	}
}

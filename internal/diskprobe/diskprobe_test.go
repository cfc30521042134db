package diskprobe

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/must"
)

const timeout = 4 * interval

// scripted is a monitor whose probes wait for the test's answers.
type scripted struct {
	*Monitor

	answers         chan error
	probes, changes atomic.Int64
}

func start(t *testing.T) *scripted {
	t.Helper()
	s := &scripted{answers: make(chan error)}
	s.Monitor = New(Config{
		Dir: "/disk", Timeout: timeout, Log: slog.New(slog.DiscardHandler), Changed: func() { s.changes.Add(1) },
		Probe: func() error { s.probes.Add(1); return <-s.answers },
	})
	go s.Run(t.Context())
	t.Cleanup(func() { close(s.answers) })
	return s
}

// answer ends the next probe, and returns the fault after it.
func (s *scripted) answer(err error) error {
	s.answers <- err
	synctest.Wait()
	return s.Err()
}

func (s *scripted) after(d time.Duration) error {
	<-time.After(d)
	synctest.Wait()
	return s.Err()
}

func TestHang(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t)
		must.OK(t, s.after(interval+timeout-time.Millisecond))
		if err := s.after(time.Millisecond); !errors.Is(err, errs.Timeout) || !strings.Contains(err.Error(), "/disk hangs") {
			t.Fatalf("after the timeout: %v", err)
		}
		if s.after(time.Hour) == nil || s.probes.Load() != 1 {
			t.Errorf("after an hour: %v, and %d probes wait", s.Err(), s.probes.Load())
		}
		if s.answer(nil) == nil {
			t.Error("a late answer has ended the fault")
		}
		must.OK(t, s.answer(nil))
		if n := s.changes.Load(); n != 2 {
			t.Errorf("%d changes", n)
		}
	})
}

func TestErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := start(t)
		for errno, fails := range map[syscall.Errno]bool{
			syscall.EIO: true, syscall.EROFS: true, syscall.ENOSPC: false, syscall.EMFILE: false, syscall.ENOENT: false, syscall.EACCES: false,
		} {
			if err := s.answer(&fs.PathError{Op: "write", Path: "/disk/probe", Err: errno}); errors.Is(err, errs.Unavailable) != fails {
				t.Errorf("%v gives %v", errno, err)
			}
		}
	})
}

func TestWrite(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	name := filepath.Join(dir, "probe")
	must.OK(t, errors.Join(Write(dir, unix.O_TMPFILE), Write(name, os.O_CREATE), Write(name, os.O_CREATE)))
	left, _ := os.ReadDir(dir)
	if content, err := os.ReadFile(name); len(left) != 1 || len(content) != os.Getpagesize() {
		t.Errorf("it leaves %v, with %d bytes: %v", left, len(content), err)
	}
}

// Package diskprobe finds a disk that hangs or has died, by writing to it regularly.
//
// Invariants:
//   - Err never waits for the disk, and at most one probe does.
//   - A hang is counted in ticks, not in time, so that a process that was paused blames no disk.
//   - Errors that a healthy disk gives, such as a lack of space, are no fault.
package diskprobe

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
)

// interval is the time between two probes, and between two looks at one that has not returned.
const interval = 2 * time.Second

// Config is what a Monitor is given.
type Config struct {
	Dir     string       // names the disk in messages
	Probe   func() error // such as a call of Write
	Timeout time.Duration
	// Changed is called when a fault has begun or ended, and must not wait for the disk. It may be nil.
	Changed func()
	Log     *slog.Logger
}

// Monitor watches one disk. It is safe for concurrent use.
type Monitor struct {
	cfg   Config
	fault atomic.Pointer[errs.Error]
}

// New starts nothing.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg} }

// Err is errs.Timeout while the disk hangs, errs.Unavailable while it fails, and else nil.
func (m *Monitor) Err() error {
	if fault := m.fault.Load(); fault != nil {
		return fault
	}
	return nil
}

// Run probes until ctx ends, and then waits for the last probe.
func (m *Monitor) Run(ctx context.Context) {
	ticks := time.NewTicker(interval)
	defer ticks.Stop()
	for {
		select {
		case <-ticks.C:
			m.probe(ctx, ticks.C)
		case <-ctx.Done():
			return
		}
	}
}

// probe takes a late success for none: a disk is well again when it answers in time.
func (m *Monitor) probe(ctx context.Context, ticks <-chan time.Time) {
	var probing sync.WaitGroup
	defer probing.Wait()
	done := make(chan error, 1)
	probing.Go(func() { done <- m.cfg.Probe() })
	for waited := time.Duration(0); waited < m.cfg.Timeout; waited += interval {
		select {
		case <-ticks:
		case err := <-done:
			m.set(ctx, m.faultOf(err))
			return
		}
	}
	m.set(ctx, errs.Errorf(errs.Timeout, "the disk of %s hangs: a write has taken more than %v", m.cfg.Dir, m.cfg.Timeout))
}

func (m *Monitor) faultOf(err error) *errs.Error {
	harmless := []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, fs.ErrNotExist, fs.ErrPermission}
	if err == nil || slices.ContainsFunc(harmless, func(e error) bool { return errors.Is(err, e) }) {
		return nil
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return errs.Errorf(errs.Unavailable, "the disk of %s fails: %s", m.cfg.Dir, err.Error())
}

// set logs last, since the log may be on the same disk.
func (m *Monitor) set(ctx context.Context, fault *errs.Error) {
	if was := m.fault.Swap(fault); (was == nil) == (fault == nil) {
		return
	}
	if m.cfg.Changed != nil {
		m.cfg.Changed()
	}
	if fault != nil {
		m.cfg.Log.ErrorContext(ctx, "a disk is out of service", "error", fault)
	} else {
		m.cfg.Log.InfoContext(ctx, "a disk works again", "dir", m.cfg.Dir)
	}
}

// Write overwrites the first page of a file, and syncs it. flag is added to os.O_WRONLY.
func Write(name string, flag int) error {
	f, err := os.OpenFile(name, os.O_WRONLY|flag, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(make([]byte, os.Getpagesize()), 0); err == nil {
		err = unix.Fdatasync(int(f.Fd()))
	}
	return errors.Join(err, f.Close())
}

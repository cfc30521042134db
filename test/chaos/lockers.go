package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/session"
	"millrace/test/harness"
	"millrace/test/opener"
	"millrace/test/trial"
)

// counter is a native file that programs on all mounts raise under one kind of lock. It has a line
// for each increment, with its number and who made it.
type counter struct {
	kind opener.Kind

	mu        sync.Mutex
	confirmed []string
	uncertain int
}

// locker is one of those programs.
type locker struct {
	*counter

	name, point string
	process     opener.Process
	attempts    int
}

func (c *counter) path() string { return native + "/counter-" + string(c.kind) }

// startLockers makes a counter for each kind of lock, and a locker for it on each mount.
func (w *world) startLockers(ctx context.Context) error {
	for _, kind := range opener.Kinds() {
		c := &counter{kind: kind}
		if err := (bySDK{w.admin}).write(ctx, c.path(), nil, 0, false); err != nil {
			return err
		}
		for _, m := range w.mounts {
			p, err := opener.Start(ctx)
			if err != nil {
				return err
			}
			w.lockers = append(w.lockers, &locker{counter: c, name: fmt.Sprint(kind, "-", m.Name), point: m.MountPoint, process: p})
		}
	}
	return nil
}

// soFar returns the lines that were confirmed.
func (c *counter) soFar() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clip(c.confirmed)
}

// valueOf returns the value of a counter that has all these lines, and no increment twice.
func valueOf(data []byte, confirmed []string) (int, error) {
	lines := map[string]string{} // by who made them
	for line := range strings.Lines(string(data)) {
		_, who, _ := strings.Cut(line, " ")
		if line != fmt.Sprint(len(lines), " ", who) || !strings.HasSuffix(who, "\n") || lines[who] != "" {
			return 0, fmt.Errorf("%w: line %d of the counter is %q", errWrong, len(lines), line)
		}
		lines[who] = line
	}
	for _, line := range confirmed {
		if _, who, _ := strings.Cut(line, " "); lines[who] != line {
			return 0, fmt.Errorf("%w: the counter is at %d, and lacks %q", errWrong, len(lines), line)
		}
	}
	return len(lines), nil
}

// raise adds one. That is confirmed by the unlock, or else by the close.
func (l *locker) raise(ctx context.Context, unlock bool) error {
	f, err := l.process.Open(l.point+l.path(), os.O_RDWR)
	if err != nil {
		return err
	}
	line, err := l.lockAndWrite(f)
	if trial.Sleep(ctx, 50*time.Millisecond); err == nil && unlock { // so that faults meet bytes that are not committed
		err = f.Lock(l.kind, unix.LOCK_UN)
	}
	if closed := f.Close(); err == nil && !unlock {
		err = closed
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.confirmed = append(l.confirmed, line)
	} else {
		l.uncertain++
	}
	return err
}

func (l *locker) lockAndWrite(f opener.File) (line string, _ error) {
	confirmed := l.soFar()
	if err := f.Lock(l.kind, unix.LOCK_EX); err != nil {
		return "", err
	}
	data, err := f.ReadAll()
	if err != nil {
		return "", err
	}
	value, err := valueOf(data, confirmed)
	if err != nil {
		return "", err
	}
	l.attempts++
	line = fmt.Sprintln(value, l.name, l.attempts)
	return line, f.Pwrite([]byte(line), int64(len(data)))
}

// keepRaising has a locker raise its counter until ctx ends.
func (w *world) keepRaising(ctx context.Context, l *locker, rng *rand.Rand) error {
	for trial.Sleep(ctx, trial.Between(rng, 0, 100*time.Millisecond)) {
		switch err := l.raise(ctx, rng.IntN(2) == 0); {
		case errors.Is(err, unix.EIO), errors.Is(err, unix.ENOLCK), errors.Is(err, unix.ENOSPC): // of the faults
			w.log.Say("%s: an increment is uncertain: %v", l.name, err)
		case err != nil:
			return fmt.Errorf("locker %s: %w", l.name, err)
		}
	}
	return nil
}

// troubleMounts kills mounts, or pauses them for about their lease or longer, if possible while they hold a lock.
func (w *world) troubleMounts(ctx context.Context, rng *rand.Rand) error {
	for len(w.mounts) > 0 && trial.Sleep(ctx, trial.Between(rng, 5*time.Second, 30*time.Second)) {
		m := w.mounts[rng.IntN(len(w.mounts))]
		for range 100 {
			if held, _ := m.Metric(ctx, "millrace_fuse_locks"); held > 0 {
				break
			}
		}
		if rng.IntN(2) == 0 {
			w.log.HappenTo(m.Name, "kill -9 a mount")
			if _, err := m.Crash(context.WithoutCancel(ctx)); err != nil {
				return err
			}
			continue
		}
		w.log.HappenTo(m.Name, "SIGSTOP a mount")
		if err := m.Pause(); err != nil {
			return err
		}
		trial.Sleep(ctx, session.Lease+trial.Between(rng, 0, 8*time.Second))
		if err := m.Resume(); err != nil {
			return err
		}
	}
	return nil
}

// checkLockers checks, when all is well again, that each gets its lock, finds all that was confirmed,
// and leaves no lock behind.
func (w *world) checkLockers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	for _, l := range w.lockers {
		stop := context.AfterFunc(ctx, func() { _ = l.process.Close() }) // which ends a wait for a lock that nobody holds
		err := l.raise(ctx, true)
		if stop(); err != nil {
			return fmt.Errorf("locker %s: %w", l.name, err)
		} else if len(l.confirmed) < l.uncertain {
			return fmt.Errorf("%s: %d increments are uncertain, and only %d were confirmed", l.path(), l.uncertain, len(l.confirmed))
		}
		w.log.Say("%s: all %d confirmed increments of its counter are there, none twice; %d were uncertain", l.name, len(l.confirmed)-1, l.uncertain)
	}
	return harness.Until(ctx, func() error {
		left, err := w.admin.Locks(ctx, "/")
		if len(left) > 0 {
			err = fmt.Errorf("locks are left: %+v", left)
		}
		return err
	})
}

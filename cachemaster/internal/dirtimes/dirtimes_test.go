package dirtimes

import (
	"context"
	"fmt"
	"testing"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
)

func TestUnsavedTimesAreBounded(t *testing.T) {
	t.Parallel()
	u, m := newUnsavedTimes(), &fsm.Mount{URI: "s3://b"}
	const dirs = fsm.MaxDirTimes + 10
	at := func(i int) int64 { return int64(i+1) * int64(time.Second) }
	for i := range dirs {
		u.advance(fsm.DirIDOf(m, fmt.Sprint(i)), at(i))
	}
	if n := len(u.list()); n > fsm.MaxDirTimes {
		t.Errorf("%d times are kept", n)
	}
	for i := range dirs {
		if got := u.get(fsm.DirIDOf(m, fmt.Sprint(i))); got < at(i) || i > dirs*2/3 && got != at(i) {
			t.Fatalf("directory %d has the time %d, want %d", i, got, at(i))
		}
	}
}

func TestUnchangedStoreTakesNoLockForTimes(t *testing.T) {
	t.Parallel()
	u := newUnsavedTimes()
	u.advance(fsm.DirIDOf(&fsm.Mount{URI: "s3://written"}, "d"), 1)
	u.mu.Lock()
	defer u.mu.Unlock()
	if at := u.get(fsm.DirIDOf(&fsm.Mount{URI: "s3://read"}, "d")); at != 0 {
		t.Errorf("it has the time %d", at)
	}
}

// savedTimes is a leader whose state machine has only the times of directories.
type savedTimes map[fsm.DirID]int64

func (s savedTimes) Apply(_ context.Context, c fsm.Command) (fsm.Result, error) {
	for _, t := range c.SetDirTimes.Times {
		s[t.DirID] = t.Time
	}
	return fsm.Result{}, nil
}
func (savedTimes) Leading() bool                 { return true }
func (savedTimes) Confirm(context.Context) error { return nil }

// TestOnlyTheFirstChangeWaits: later changes advance the time in memory, whatever the clock
// says, and are saved before a hand-over.
func TestOnlyTheFirstChangeWaits(t *testing.T) {
	t.Parallel()
	saved, mount, now := savedTimes{}, fsm.Mount{URI: "s3://b"}, time.Now()
	d := New(Deps{
		Raft: saved, Now: func() time.Time { return now },
		Saved:   func(id fsm.DirID) (int64, error) { return saved[id], nil },
		PlaceOf: func(p string) (namespace.Place, bool) { return namespace.Place{Mount: mount, Path: p[1:]}, true },
	})
	id, first, last := fsm.DirIDOf(&mount, "d"), now.UnixNano(), int64(0)
	for range 4 {
		d.Touch([]string{"/d"})
		err := d.Secure(t.Context(), "/d/f")
		at, _ := d.timeOf(id)
		if err != nil || at <= last || saved[id] != first {
			t.Fatalf("the time went from %d to %d, and %d is saved: %v", last, at, saved[id], err)
		}
		last, now = at, now.Add(-time.Hour)
	}
	if d.PrepareHandOver(t.Context()); saved[id] != last {
		t.Errorf("%d is saved, want %d", saved[id], last)
	}
}

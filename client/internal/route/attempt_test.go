package route

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/testmode"
)

// TestAttempt checks that an attempt ends with its deadline and its parent,
// and that one which ended so is not used again.
func TestAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pool attempts
		quiet := pool.begin(t.Context(), time.Now().Add(time.Second))
		quiet.end()
		if quiet.Err() != nil {
			t.Error(quiet.Err())
		}
		late := pool.begin(t.Context(), time.Now().Add(time.Second))
		<-late.Done()
		if !errors.Is(late.Err(), context.DeadlineExceeded) {
			t.Error(late.Err())
		}
		late.end()
		ctx, cancel := context.WithCancel(t.Context())
		orphan := pool.begin(ctx, time.Now().Add(time.Hour))
		if orphan == late {
			t.Error("an attempt that ended was used again")
		}
		cancel()
		<-orphan.Done()
		if !errors.Is(orphan.Err(), context.Canceled) {
			t.Error(orphan.Err())
		}
		orphan.end()
		// What is derived ends too.
		base := pool.begin(t.Context(), time.Now().Add(time.Second))
		child, stop := context.WithTimeout(base, time.Hour)
		<-child.Done()
		stop()
		base.end()
	})
}

// TestAttemptIsAskedLate: when a derived context times out, the timer's goroutine wakes
// who waits and only then asks the parent for a value. The attempt may be over by then, or
// be another read's.
func TestAttemptIsAskedLate(t *testing.T) {
	type key struct{}
	var pool attempts
	parent, until := context.WithValue(t.Context(), key{}, "the read's"), time.Now().Add(time.Hour)
	a := pool.begin(parent, until)
	if got := a.Value(key{}); got != "the read's" {
		t.Errorf("an attempt under way has the value %v", got)
	}
	a.end()
	if got := a.Value(key{}); got != nil {
		t.Errorf("an attempt that is over has the value %v", got)
	}
	var wg sync.WaitGroup
	for range 100 { // for the race detector
		a := pool.begin(parent, until)
		wg.Go(func() { a.Value(key{}) })
		a.end()
	}
	wg.Wait()
}

// TestAttemptsAllocateNothing is about the context of each read.
func TestAttemptsAllocateNothing(t *testing.T) {
	var pool attempts
	endless, until := context.WithoutCancel(t.Context()), time.Now().Add(time.Hour)
	if n := testing.AllocsPerRun(1000, func() { pool.begin(endless, until).end() }); n != 0 && !testmode.Race {
		t.Errorf("%v allocations for each attempt", n)
	}
}

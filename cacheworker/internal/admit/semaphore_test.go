package admit

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func mustAcquire(t *testing.T, g *Semaphore, s *Share, n int64, p Priority) *Permit {
	t.Helper()
	permit, err := g.Acquire(t.Context(), s, n, NewSharedPriority(p))
	if err != nil {
		t.Fatal(err)
	}
	return permit
}

func TestGateOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, s := NewSemaphore(10, 1000), &Share{}
		first := mustAcquire(t, g, s, 10, Load)
		var order []string
		enter := func(name string, n int64, u *SharedPriority) {
			go func() {
				permit, err := g.Acquire(t.Context(), s, n, u)
				if err != nil {
					t.Error(err)
					return
				}
				order = append(order, name)
				permit.Release()
			}()
			synctest.Wait()
		}
		hurried := NewSharedPriority(Load)
		enter("repair", 10, NewSharedPriority(Repair))
		enter("load", 10, NewSharedPriority(Load))
		enter("hurried", 10, hurried)
		enter("ahead", 10, NewSharedPriority(ReadAhead))
		enter("read", 10, NewSharedPriority(Read))
		enter("later read", 25, NewSharedPriority(Read)) // more than the gate is all of it
		hurried.Raise(ReadAhead)
		first.Release()
		synctest.Wait()
		want := []string{"read", "later read", "hurried", "ahead", "load", "repair"}
		if !slices.Equal(order, want) {
			t.Fatalf("passed: %v, want %v", order, want)
		}
		if g.free != 10 || s.inFlight != (usage{}) || s.slots != (usage{}) || len(g.waiters) != 0 {
			t.Errorf("%d are free at the end, the share is %+v", g.free, s)
		}
	})
}

func TestGateCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, s := NewSemaphore(100, 1000), &Share{}
		first := mustAcquire(t, g, s, 60, Read)
		ctx, cancel := context.WithCancel(t.Context())
		big := make(chan error, 1)
		go func() { _, err := g.Acquire(ctx, s, 50, NewSharedPriority(Read)); big <- err }()
		synctest.Wait()
		small := make(chan error, 1)
		var second *Permit
		go func() {
			var err error
			second, err = g.Acquire(t.Context(), s, 10, NewSharedPriority(Read))
			small <- err
		}()
		synctest.Wait()
		if len(small) != 0 {
			t.Fatal("a small one passed before the big one that waits")
		}
		mustAcquire(t, g, &Share{}, 10, Load).Release() // the big one blocks no other share
		cancel()
		if err := <-big; !errors.Is(err, context.Canceled) {
			t.Errorf("the big one got %v", err)
		}
		if err := <-small; err != nil {
			t.Errorf("the small one got %v", err)
		}
		if _, err := g.Acquire(ctx, s, 1, NewSharedPriority(Read)); !errors.Is(err, context.Canceled) {
			t.Errorf("an ended context got %v", err)
		}
		first.Release()
		second.Release()
		if g.free != 100 || len(g.waiters) != 0 {
			t.Errorf("%d are free at the end, the share is %+v", g.free, s)
		}
	})
}

// TestGateShares lets mounts take what they get and never give it back.
func TestGateShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, request = 256, 4
		g := NewSemaphore(size, 1000)
		ctx, cancel := context.WithCancel(t.Context())
		for frozen := range 20 {
			s := &Share{}
			for range 100 {
				go func() { _, _ = g.Acquire(ctx, s, request, NewSharedPriority(Read)) }()
			}
			synctest.Wait()
			if s.inFlight.count == 0 || s.inFlight.bytes > size*3/4 {
				t.Fatalf("with %d frozen mounts another has %+v", frozen, s)
			}
		}
		if least := int64(-20 * request); g.free < least {
			t.Errorf("%d are free: more than one request a mount is past the bound", g.free)
		}
		cancel()
		synctest.Wait()
	})
}

func TestGateBoundsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, s := NewSemaphore(1000, 2), &Share{}
		permits := make(chan *Permit, 3)
		for range 3 {
			go func() {
				permit, err := g.Acquire(t.Context(), s, 1, NewSharedPriority(Read))
				if err != nil {
					t.Error(err)
				}
				permits <- permit
			}()
		}
		synctest.Wait()
		if s.inFlight.count != 2 || len(g.waiters) != 1 {
			t.Fatalf("%+v", s)
		}
		(<-permits).Release()
		synctest.Wait()
		if s.inFlight.count != 2 || len(g.waiters) != 0 {
			t.Fatalf("%+v", s)
		}
	})
}

func TestLanesNarrowForReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := NewSemaphore(1000, 16), &Share{}
		var reading atomic.Int32 // flights that are in the middle of a page
		page := make(chan struct{})
		var last *SharedPriority
		for range 20 {
			priority := NewSharedPriority(Load)
			last = priority
			go func() {
				permit, err := l.Acquire(t.Context(), s, 1, priority)
				if err != nil {
					return // the test is over
				}
				defer permit.Release()
				reading.Add(1)
				<-page
				reading.Add(-1)
				permit.Yield(t.Context())
				reading.Add(1)
				<-t.Context().Done()
			}()
			synctest.Wait()
		}
		want := func(when string, n int32) {
			t.Helper()
			synctest.Wait()
			if got := reading.Load(); got != n {
				t.Errorf("%s, %d flights read, want %d", when, got, n)
			}
		}
		want("alone", 14)
		mustAcquire(t, l, s, 1, Read).Release()
		close(page)
		want("beside a reader", 2)
		last.Raise(Read)
		want("when a reader joins one", 3)
		time.Sleep(readerLinger) // of the bubble's clock
		want("when the readers have gone", 15)
	})
}

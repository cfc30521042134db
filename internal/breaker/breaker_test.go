package breaker

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestPauses grow with each failure, and an answer ends them.
func TestPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Breaker
		if b.IsOpen() || !b.Allow() {
			t.Error("open before any request")
		}
		for _, seconds := range []int{1, 2, 4, 8, 10, 10} {
			pause := time.Duration(seconds) * time.Second
			b.Failed()
			b.Failed() // another request that was under way
			time.Sleep(pause - time.Nanosecond)
			if !b.IsOpen() || b.Allow() {
				t.Errorf("closed before %v are over", pause)
			}
			time.Sleep(time.Nanosecond)
			if b.IsOpen() {
				t.Errorf("open after %v", pause)
			}
		}
		b.Answered()
		b.Failed()
		time.Sleep(MinPause)
		if b.IsOpen() {
			t.Error("an answer does not shorten the next pause")
		}
	})
}

func TestLostHedge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Breaker
		for i := range MaxLost {
			if b.IsOpen() {
				t.Errorf("open after it was outrun %d times", i)
			}
			b.LostHedge()
		}
		if !b.IsOpen() {
			t.Error("closed for one that was outrun again and again")
		}
		time.Sleep(MinPause)
		b.LostHedge()
		if !b.IsOpen() {
			t.Error("closed for one that failed before and was outrun")
		}
		b.Answered()
		b.LostHedge()
		if b.IsOpen() {
			t.Error("an answer does not forgive what was lost before")
		}
	})
}

// TestProbe: after a pause one request tries, whatever many wait for it.
func TestProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Breaker
		tries := func() int64 {
			var n atomic.Int64
			var g sync.WaitGroup
			for range 10 {
				g.Go(func() {
					if b.Allow() {
						n.Add(1)
					}
				})
			}
			g.Wait()
			return n.Load()
		}
		b.Failed()
		time.Sleep(MinPause)
		if n := tries(); n != 1 {
			t.Errorf("%d try at once, want 1", n)
		}
		if !b.IsOpen() {
			t.Error("others do not wait for the one that tries")
		}
		time.Sleep(MinPause) // it has no answer, and says nothing
		if n := tries(); n != 1 {
			t.Errorf("%d try after one that went away, want 1", n)
		}
		b.Failed()
		time.Sleep(2*MinPause - time.Nanosecond)
		if b.Allow() {
			t.Error("a try that fails does not prolong the pause")
		}
		time.Sleep(time.Nanosecond)
		if n := tries(); n != 1 {
			t.Errorf("%d try, want 1", n)
		}
		b.Answered()
		if n := tries(); n != 10 {
			t.Errorf("%d ask one that answers, want all 10", n)
		}
	})
}

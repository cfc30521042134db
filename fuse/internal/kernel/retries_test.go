package kernel

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// TestWhoComesBack tells threads apart, as far as they can be seen.
func TestWhoComesBack(t *testing.T) {
	c := NewRetries()
	for _, pid := range []uint32{7, 8} {
		if c.IsRepeated(pid, "/x") || c.IsRepeated(pid, "/y") {
			t.Error("it comes for the first time")
		}
	}
	if !c.IsRepeated(7, "/x") || c.IsRepeated(7, "/x") {
		t.Error("it comes back once")
	}
	if c.IsRepeated(0, "/x") || !c.IsRepeated(0, "/x") || !c.IsRepeated(0, "/x") {
		t.Error("of those that cannot be seen, each may come back")
	}
}

func TestRetryIsFollowedFromNameToNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, pause := range []time.Duration{0, openAfterLookup} {
			r := NewRetries()
			r.Expect(7, "/old/f", true)
			if expected, toWrite := r.Expects(7, "f"); !expected || !toWrite {
				t.Errorf("its lookup: expected %v, to write %v", expected, toWrite)
			}
			if expected, _ := r.Expects(8, "f"); expected {
				t.Error("another thread is expected")
			}
			r.Found(7, "f", 42)
			time.Sleep(pause)
			if got := r.Arrived(7, "/other/link", 42); got != (pause == 0) {
				t.Errorf("an open %v after the lookup is a retry: %v", pause, got)
			}
			if r.Arrived(7, "/other/link", 42) {
				t.Error("the next open is a retry")
			}
		}
	})
}

func TestRetryDoesNotCoverOtherFilesOfItsName(t *testing.T) {
	for result, lookup := range map[string]func(*Retries){
		"another node": func(r *Retries) { r.Found(7, "f", 41) },
		"nothing":      func(r *Retries) { r.Missed(7, "f") },
		"no directory": func(r *Retries) { r.Missed(7, "a") },
	} {
		r := NewRetries()
		r.Expect(7, "/a/f", false)
		if lookup(r); r.Arrived(7, "/b/f", 42) {
			t.Errorf("after a retry that has found %s, the next open is a retry", result)
		}
	}
}

func TestFullTableKeepsRecentRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRetries()
		for i := range 2 * maxRetries {
			r.Expect(7, "/f", true)
			r.IsRepeated(8, fmt.Sprint("/", i))
			if !r.Arrived(7, "/f", 42) || r.expected.Len() > maxRetries {
				t.Fatalf("after %d others the retry is lost, or %d are too many", i, r.expected.Len())
			}
		}
	})
}

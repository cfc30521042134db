package pathlock

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestClaimsWaitForWhatConcernsThem(t *testing.T) {
	for _, c := range []struct {
		first, second Mode
		held, wanted  string
		waits         bool
	}{
		{Change, Read, "a", "a", false},
		{Change, Change, "a", "a", true},
		{Change, Change, "a", "a/f", false},
		{Change, Move, "a/f", "a", true},
		{Move, Read, "a", "a/f", true},
		{Move, Read, "a/f", "a", false},
		{Move, Move, "a", "ab", false},
		{Move, Read, "", "a", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var q Table
			defer q.Lock(c.first, "/"+c.held, "").Unlock()
			var granted atomic.Bool
			go func() {
				q.Lock(c.second, "/"+c.wanted, "").Unlock()
				granted.Store(true)
			}()
			if synctest.Wait(); granted.Load() == c.waits {
				t.Errorf("%+v does not hold", c)
			}
		})
	}
}

func TestChanging(t *testing.T) {
	var q Table
	closed := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	before := q.Changing()
	defer q.Lock(Read, "/a", "").Unlock()
	if closed(before) || closed(q.Changing()) {
		t.Error("a read counts as a change")
	}
	l := q.Lock(Move, "/b", "")
	if !closed(before) || !closed(q.Changing()) {
		t.Error("a change is missed")
	}
	if l.Unlock(); closed(q.Changing()) {
		t.Error("a change outlasts its lock")
	}
}

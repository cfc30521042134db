package fuse

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/client"
)

func TestClaimsWaitForWhatConcernsThem(t *testing.T) {
	root := newTable(&client.Entry{Path: "/", Dir: true}).root
	for _, c := range []struct {
		first, second purpose
		held, wanted  string
		waits         bool
	}{
		{toChange, toLook, "a", "a", false},
		{toChange, toChange, "a", "a", true},
		{toChange, toChange, "a", "a/f", false},
		{toChange, toMove, "a/f", "a", true},
		{toMove, toLook, "a", "a/f", true},
		{toMove, toLook, "a/f", "a", false},
		{toMove, toMove, "a", "ab", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var q claims
			defer q.take(c.first, target{root, c.held}).release()
			var granted atomic.Bool
			go func() {
				q.take(c.second, target{root, c.wanted}).release()
				granted.Store(true)
			}()
			if synctest.Wait(); granted.Load() == c.waits {
				t.Errorf("%+v does not hold", c)
			}
		})
	}
}

func TestClaimFollowsRename(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb, now := newTable(&client.Entry{Path: "/", Dir: true}), time.Now()
		n := tb.node(entry("/a", "1", now), now)
		var q claims
		rename := q.takeBoth(toMove, target{node: n}, target{tb.root, "b"})
		got := make(chan string)
		go func() { got <- q.take(toChange, target{node: n}).path }()
		synctest.Wait()
		tb.rename("/a", "/b")
		rename.release()
		if p := <-got; p != "/b" {
			t.Errorf("the claim is on %s", p)
		}
		if tb.has("/a") || tb.get(n.id) != n || n.ino != inode(entry("/b", "1", now)) {
			t.Errorf("the node has not moved: %+v", n)
		}
		if tb.forget(n.id, 1); tb.has("/b") || tb.get(n.id) != nil {
			t.Error("the node is not forgotten")
		}
	})
}

package pathfs

import (
	"testing"
	"testing/synctest"
	"time"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/pathlock"
)

func TestClaimFollowsRename(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tb, now := newTable(&client.Entry{Path: "/", Dir: true}), time.Now()
		n := tb.node(entry("/a", "1", now), now)
		w := FS{Through: &Through{}}
		rename := w.lockPaths(pathlock.Move, target{node: n}, target{tb.root, "b"})
		got := make(chan string)
		go func() { got <- w.lockPath(pathlock.Change, target{node: n}).Path }()
		synctest.Wait()
		tb.rename("/a", "/b")
		rename.Unlock()
		if p := <-got; p != "/b" {
			t.Errorf("the lock is on %s", p)
		}
		if tb.has("/a") || tb.get(n.id) != n || n.ino != fileattr.DerivedNumber(entry("/b", "1", now)) {
			t.Errorf("the node has not moved: %+v", n)
		}
		if tb.forget(n.id, 1); tb.has("/b") || tb.get(n.id) != nil {
			t.Error("the node is not forgotten")
		}
	})
}

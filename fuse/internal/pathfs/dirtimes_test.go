package pathfs

import (
	"testing"
	"testing/synctest"
	"time"

	"millrace/client"
	"millrace/fuse/internal/packtime"
)

func TestChangesOfOthersShowWhenOurClockIsAhead(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		what   string
		attr   *client.Attr
		behind []time.Duration // the masters' times, as they arrive
		ours   int             // how many of these are of our own change
	}{
		{"a small skew", nil, []time.Duration{time.Second, time.Second / 2, time.Second / 4}, 1},
		{"a large skew", nil, []time.Duration{time.Minute, time.Minute / 2, time.Second}, 0},
		{"a file system", &client.Attr{}, []time.Duration{time.Second, time.Second / 2}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			root := &client.Entry{Path: "/", Dir: true, Attr: c.attr}
			w := &Through{FS: &FS{table: newTable(root), touched: newTouchedDirs()}}
			dir := w.table.nodesAt("/")[0]
			w.touch(dir)
			w.touch(dir)
			v, _ := w.table.state(dir)
			last := w.touched.show("/", v.version).mtime
			for i, behind := range c.behind {
				v.mtime = packtime.StampOf(time.Now().Add(-behind))
				now := w.touched.show("/", v.version).mtime
				if now < last || (now == last) != (i < c.ours) || w.touched.show("/", v.version).mtime != now {
					t.Errorf("%s: with the masters %v behind, the time went from %d to %d", c.what, behind, last, now)
				}
				last = now
			}
		})
	}
}

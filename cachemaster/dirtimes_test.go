package cachemaster

import (
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/must"
)

func (c *cluster) commit(t *testing.T, p string) {
	t.Helper()
	if _, err := api.NewWriteServiceClient(c.conn).Committed(t.Context(), &api.CommittedRequest{Paths: [][]byte{[]byte(p)}}); err != nil {
		t.Fatal(err)
	}
}

// timeOf returns the time of a path in Unix nanoseconds; 0 if it has none.
func (c *cluster) timeOf(t *testing.T, p string) int64 {
	t.Helper()
	r, err := c.stat(t, p)
	if err != nil || r.GetEntry() == nil {
		t.Fatalf("stat %s: %v, %v", p, r, err)
	}
	return r.GetEntry().GetMtimeMs()*int64(time.Millisecond) + max(int64(r.GetEntry().GetMtimeRest())-1, 0)
}

func TestDirTimesOutliveTheLeader(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.stores["a"].Set("d/f", "1")
	g.stores["a"].Set("untouched/f", "1")
	g.startAll(3)
	number, c := g.leader()
	c.mount(t, "/w", "mem://a", nil)

	c.commit(t, "/w/d/f")
	last := c.timeOf(t, "/w/d")
	id := c.dirID("/w/d")
	saved := func() int64 {
		at, _ := c.m.store.DirTime(id)
		return at
	}
	must.Eventually(t, "the time is saved", func() bool { return last != 0 && saved() == last })

	// A directory that a crash would leave old is saved before the answer.
	c.clock.advance(2 * time.Hour)
	c.commit(t, "/w/d/f")
	if at := saved(); at < last+int64(time.Hour) {
		t.Errorf("the commit returned with the saved time %d", at)
	}

	// Other changes are saved before the leader hands over.
	for range 3 {
		last = c.timeOf(t, "/w/d")
		c.commit(t, "/w/d/f")
		if now := c.timeOf(t, "/w/d"); now <= last {
			t.Fatalf("the time went from %d to %d, and %d is saved", last, now, saved())
		}
	}
	last = c.timeOf(t, "/w/d")
	g.stop(number)
	_, c = g.leader()
	if d, untouched := c.timeOf(t, "/w/d"), c.timeOf(t, "/w/untouched"); d != last || untouched != 0 {
		t.Errorf("the next leader has the times %d and %d, want %d and none", d, untouched, last)
	}
}

func (c *cluster) dirID(p string) fsm.DirID {
	at, _ := c.m.ns.PlaceOf(p)
	return fsm.DirIDOf(&at.Mount, at.Path)
}

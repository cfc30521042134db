package cachemaster

import (
	"fmt"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/feature"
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

	// With a master that lacks the feature, the leader's memory serves.
	other := (number + 1) % 3
	g.stop(other)
	c.m.announced.put(&api.AnnounceRequest{Id: fmt.Sprint("m", other), Grpc: "h:1", Raft: "h:2"})
	c.commit(t, "/w/d/f")
	last := c.timeOf(t, "/w/d")
	if used := c.m.store.State().Uses(feature.DirTimes); last == 0 || used {
		t.Fatalf("beside an older master the time is %d, and the use of the feature %v", last, used)
	}
	c.m.announced.forget(fmt.Sprint("m", other))
	g.start(other)
	id, _ := c.m.dirID("/w/d")
	saved := func() int64 {
		at, _ := c.m.store.DirTime(id)
		return at
	}
	eventually(t, "the time is saved once all masters can", func() bool { return saved() == last })

	// A directory that a crash would leave old is saved before the answer.
	c.m.unsaved.advance(id, last+2*int64(maxUnsavedAge))
	c.commit(t, "/w/d/f")
	if at := saved(); at < last+int64(maxUnsavedAge) {
		t.Errorf("the commit returned with the saved time %d", at)
	}

	// Other changes do not wait for Raft, and advance a time that is ahead of the clock.
	c.m.unsaved.saving <- struct{}{}
	for range 3 {
		last = c.timeOf(t, "/w/d")
		c.commit(t, "/w/d/f")
		if now := c.timeOf(t, "/w/d"); now <= last || c.m.farFromSaved("/w/d/f") {
			t.Fatalf("the time went from %d to %d, and %d is saved", last, now, saved())
		}
	}
	last = c.timeOf(t, "/w/d")
	<-c.m.unsaved.saving
	g.stop(number)
	_, c = g.leader()
	if d, untouched := c.timeOf(t, "/w/d"), c.timeOf(t, "/w/untouched"); d != last || untouched != 0 {
		t.Errorf("the next leader has the times %d and %d, want %d and none", d, untouched, last)
	}
}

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

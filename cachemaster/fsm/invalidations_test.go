package fsm

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"millrace/internal/must"
)

func TestNoticesAreBoundedAndKept(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "state")
	s, err := Open(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	const last = maxInvalidations + 10
	var logs []*raft.Log
	for i := uint64(1); i <= last; i++ {
		c := Command{PostNotice: &PostNotice{Paths: []Path{Path(fmt.Sprint("/\xff", i))}}}
		b, err := c.Encode()
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, &raft.Log{Index: i, Term: 1, Data: b})
	}
	mustApply(t, s, logs...)
	log := s.State().Notices
	for index, want := range map[uint64][2]int{0: {0, 1}, 9: {0, 1}, 10: {maxInvalidations, 0}, last - 1: {1, 0}, last: {}} {
		if paths, trees := log.Since(index); [2]int{len(paths), len(trees)} != want {
			t.Errorf("since %d: %d paths and the trees %q, want %v", index, len(paths), trees, want)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if s, err = Open(file, nil); err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if d := cmp.Diff(log, s.State().Notices); d != "" {
		t.Errorf("after a restart (-before +after)\n%s", d)
	}
}

// An invalidation costs no transaction. The file gets it with the next one, or again from the log.
func TestNoticesWaitWithTheOverlay(t *testing.T) {
	t.Parallel()
	n, told := newNative(t), 0
	must.OK(t, n.command(Command{RegisterWorker: &RegisterWorker{Worker: Worker{ID: "w2"}}})) // which writes the overlay
	post := func(count int) {
		for i := range count {
			must.OK(t, n.command(Command{PostNotice: &PostNotice{Paths: []Path{Path(fmt.Sprint("/", i))}, Written: true}}))
		}
	}
	n.onChange = func(old, next *State) {
		if old.Notices.Last() != next.Notices.Last() {
			told++
		}
	}
	for _, count := range []int{3, maxInvalidations - 1, maxInvalidations + 5} { // none, some and all of the stored ones are dropped
		stored := n.State().Index
		told = 0
		n.write("f", 0)
		post(count)
		crashed := n.crashed()
		if got := crashed.State().Index; got != stored || told != count {
			t.Fatalf("the file has index %d, want %d; %d of %d invalidations were announced", got, stored, told, count)
		}
		n.fillOverlay()
		same(t, "after a background write", n.State(), n.crashed().State())
		post(1)
		mustApply(t, crashed, n.log...)
		sameTables(t, n.Store, crashed)
		same(t, "after a copy", n.State(), n.crashed().State())
	}
}

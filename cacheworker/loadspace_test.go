package cacheworker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/size"
)

// openTask is a task of a job that goes on, beside others.
func openTask(t *testing.T, job string, open []string, tickets ...*block.Ticket) *api.LoadTask {
	t.Helper()
	task := loadItems(t, tickets...)
	task.JobId, task.OpenJobs = job, open
	return task
}

// TestLoadMoreThanFits loads three times what there is space for, in two jobs:
// what was read before gives way, what jobs loaded stays, and of the rest
// nothing is asked for.
func TestLoadMoreThanFits(t *testing.T) {
	t.Parallel()
	const capacity = 16 * mib
	r := newRig(t, rigOptions{capacity: capacity})
	c := r.client()
	for i := range 20 {
		old := r.store.put(fmt.Sprint("old/", i), "v1", mib)
		r.mustRead(old, old.Geometry().Whole())
	}
	r.store.fetched()
	jobs := []string{"J1", "J2"}
	loaded, refused := map[*block.Ticket]bool{}, 0
	for i := range 12 {
		var tickets []*block.Ticket
		for k := range 4 {
			tickets = append(tickets, r.store.put(fmt.Sprint("new/", i, "/", k), "v1", mib))
		}
		for number, in := range runTask(t, c, openTask(t, jobs[i%2], jobs, tickets...)) {
			switch errs.Kind(in.GetErrorKind()) {
			case errs.Unknown:
				loaded[tickets[number-1]] = true
			case errs.NoSpace:
				refused++
			default:
				t.Errorf("item %d: %v", number, in)
			}
		}
	}
	if len(loaded) < capacity/mib*3/4 || len(loaded)+refused != 48 {
		t.Errorf("%d files were loaded into %v, %d refused", len(loaded), size.Bytes(capacity), refused)
	}
	r.fetched(-1, int64(len(loaded))*mib)
	for tk := range loaded {
		if _, n := r.tier.Cached(tk.FileID); n != tk.Length {
			t.Errorf("%d bytes of %s are cached", n, tk.Path)
		}
	}
	for _, job := range jobs {
		if l, err := c.LoadLosses(t.Context(), &api.LoadLossesRequest{JobId: job}); err != nil || len(l.GetFiles())+int(l.GetMoreFiles()) != 0 {
			t.Errorf("losses of %s: %v, %v", job, l, err)
		}
	}
}

// TestFileLargerThanTheWorker: of a block that never fits nothing is fetched.
func TestFileLargerThanTheWorker(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 8 * size.MiB})
	huge := r.store.putSparse("huge", "v1", 64*mib)
	huge.BlockSize = 64 * mib
	huge.FileID = huge.Derive()
	in := runTask(t, r.client(), openTask(t, "J", []string{"J"}, huge))[1]
	if errs.Kind(in.GetErrorKind()) != errs.NoSpace || in.GetLoadedBytes() != 0 {
		t.Errorf("got %v", in)
	}
	r.fetched(0, 0)
}

// TestLoadLosses: a worker names what a job loaded and what is gone since, until
// the job has ended.
func TestLoadLosses(t *testing.T) {
	began := time.Now()
	r := newRig(t, rigOptions{})
	c := r.client()
	stays, goes := r.store.put("dir/stays", "v1", 1000), r.store.put("dir/goes", "v1", 2000)
	runTask(t, c, openTask(t, "J2", []string{"J1", "J2"}, stays, goes))
	losses := func(job string) *api.LoadLossesReply {
		t.Helper()
		l, err := c.LoadLosses(t.Context(), &api.LoadLossesRequest{JobId: job})
		if err != nil {
			t.Fatal(err)
		}
		if account := time.Duration(l.GetAccountMs()) * time.Millisecond; account > time.Since(began) {
			t.Errorf("account was kept for %v", account)
		}
		return l
	}
	if l := losses("J2"); len(l.GetFiles()) != 0 {
		t.Errorf("lost: %v", l)
	}
	if _, err := c.Drop(t.Context(), &api.DropRequest{MountId: testMount, Path: []byte("dir/goes")}); err != nil {
		t.Fatal(err)
	}
	l := losses("J2").GetFiles()
	if len(l) != 1 || string(l[0].GetPath()) != "dir/goes" || l[0].GetBytes() != 2000 || l[0].GetMountId() != testMount {
		t.Errorf("lost: %v", l)
	}

	// A list that is older than the job does not end it.
	runTask(t, c, openTask(t, "J1", []string{"J1"}, stays))
	if n := len(losses("J2").GetFiles()); n != 1 {
		t.Errorf("%d losses are known", n)
	}
	runTask(t, c, openTask(t, "J3", []string{"J1", "J3"}, stays))
	if n := len(losses("J2").GetFiles()); n != 0 || len(r.w.loader.Jobs()) != 2 {
		t.Errorf("%d losses of a job that has ended, %d jobs have claims", n, len(r.w.loader.Jobs()))
	}
}

// TestNewerJobEnds: what a newer job loaded that has ended gives way to an older
// one, and what a job loaded that goes on does not, whatever the clocks say of the
// masters that gave them their IDs.
func TestNewerJobEnds(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 16 * mib})
	c := r.client()
	load := func(job string, index uint64, n int, open ...string) (refused int) {
		t.Helper()
		var tickets []*block.Ticket
		for i := range n {
			tickets = append(tickets, r.store.put(fmt.Sprint(job, "/", index, "/", i), "v1", mib))
		}
		task := openTask(t, job, open, tickets...)
		task.JobsIndex = index
		for _, in := range runTask(t, c, task) {
			if errs.Kind(in.GetErrorKind()) == errs.NoSpace {
				refused++
			}
		}
		return refused
	}
	moreRoom := func(job string, index uint64, open ...string) bool {
		t.Helper()
		l, err := c.LoadLosses(t.Context(), &api.LoadLossesRequest{JobId: job, LackedRoom: true, OpenJobs: open, JobsIndex: index})
		if err != nil {
			t.Fatal(err)
		}
		return l.GetMoreRoom()
	}
	load("J5", 10, 1, "J5")
	if n := load("J7", 12, 9, "J5", "J7"); n != 0 {
		t.Fatalf("%d of the first files had no room", n)
	}
	if n := load("J5", 11, 9, "J5"); n == 0 { // made before J7 was submitted
		t.Error("a job that goes on lost its claim to an older list")
	}
	if moreRoom("J5", 12, "J5", "J7") {
		t.Error("something may give way while both jobs go on")
	}
	if !moreRoom("J5", 13, "J5") {
		t.Error("nothing may give way when the newer job has ended")
	}
	if n := load("J5", 14, 5, "J5"); n != 0 {
		t.Errorf("%d files had no room beside those of a job that has ended", n)
	}

	// Another master's clock is behind.
	load("J3", 20, 1, "J3", "J5")
	load("J5", 19, 1, "J5")
	if !slices.Contains(r.w.loader.Jobs(), "J3") {
		t.Error("a job lost its claim to a list that is older than it")
	}
	load("J5", 21, 1, "J5")
	if slices.Contains(r.w.loader.Jobs(), "J3") {
		t.Error("a job that has ended keeps its claim")
	}
}

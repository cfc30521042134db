package cacheworker

import (
	"slices"
	"strings"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// wantResult checks how an item ended; errs.Unknown is well.
func wantResult(t *testing.T, in *api.LoadResult, kind errs.Kind, text string) {
	t.Helper()
	if in == nil || errs.Kind(in.GetErrorKind()) != kind || !strings.Contains(in.GetError(), text) {
		t.Fatalf("the item ended with %v, want %v and %q", in, kind, text)
	}
}

// wholeTask is openTask with one item for each file.
func wholeTask(t *testing.T, job string, open []string, tickets ...*block.Ticket) *api.LoadTask {
	t.Helper()
	task := openTask(t, job, open, tickets...)
	task.Items = slices.DeleteFunc(task.Items, func(i *api.LoadItem) bool { return i.GetFirstBlock() > 0 })
	for i, item := range task.GetItems() {
		item.Number, item.BlockCount = uint64(i+1), uint32(tickets[i].Geometry().Blocks())
	}
	return task
}

// TestBandwidthHoldsNobodyElse has a job that would take days.
func TestBandwidthHoldsNobodyElse(t *testing.T) {
	r := newRig(t, rigOptions{cfg: func(c *Config) { c.LoadConcurrency = 2 }})
	c, jobs := r.client(), []string{"J1", "J2"}
	a, b := r.store.put("a", "v1", 2*mib), r.store.put("b", "v1", 2*mib)
	slow := wholeTask(t, "J1", jobs, a, b)
	slow.Bandwidth = 1
	stream, err := c.RunLoadTask(t.Context(), slow)
	if err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, "room for an item", func() bool { return r.tier.Status()[0].Used > 2*mib })
	r.fetched(0, 0)
	r.mustRead(a, a.Geometry().Whole())
	r.mustRead(b, b.Geometry().Whole())
	wantResult(t, runTask(t, c, wholeTask(t, "J2", jobs, r.store.put("c", "v1", mib)))[1], errs.Unknown, "")
	runTask(t, c, wholeTask(t, "J1", jobs)) // lifts the bound
	for range 2 {
		in, _ := stream.Recv()
		wantResult(t, in, errs.Unknown, "")
	}
	r.fetched(-1, 5*mib)
}

func TestLoadOntoMedium(t *testing.T) {
	r := newRig(t, rigOptions{memory: 8 * mib})
	c, jobs := r.client(), []string{"J"}
	tk := r.store.put("f", "v1", 5*mib) // more than memory takes by itself
	task := wholeTask(t, "J", jobs, tk)
	for _, task.Medium = range []string{"memory", "ssd", "memory"} {
		wantResult(t, runTask(t, c, task)[1], errs.Unknown, "")
		for _, d := range r.tier.Status() {
			if (d.Used-d.Held > tk.Length) != (string(d.Medium) == task.GetMedium()) {
				t.Errorf("after a load onto %s: %+v", task.GetMedium(), d)
			}
		}
	}
	r.mustRead(tk, tk.Geometry().Whole())
	task = wholeTask(t, "J", jobs, r.store.put("g", "v1", 5*mib))
	task.Medium = "memory"
	wantResult(t, runTask(t, c, task)[1], errs.NoSpace, "no free space")
	task.Medium = "hdd"
	wantResult(t, runTask(t, c, task)[1], errs.Invalid, "no cache directory on hdd")
	r.fetched(-1, tk.Length)
}

func TestLoadVerifies(t *testing.T) {
	r := newRig(t, rigOptions{})
	tk := r.store.put("f", "v1", 5*mib+7)
	task := wholeTask(t, "J", []string{"J"}, tk)
	task.Verify = true
	wantResult(t, runTask(t, r.client(), task)[1], errs.Unknown, "")
	r.fetched(-1, 2*tk.Length)
	r.store.data("f")[tk.Length-1]++
	wantResult(t, runTask(t, r.client(), task)[1], errs.Corrupt, "at byte 5242880 differs")
	if _, n := r.tier.Cached(tk.FileID); n != 0 {
		t.Errorf("%d bytes stay cached", n)
	}
}

// TestFurtherCopy: it comes from the worker that has loaded it, and is not among the
// first to be evicted, as the replicas of readers are.
func TestFurtherCopy(t *testing.T) {
	p := newPair(t)
	p.place(p.other)
	tk := p.put("f", 3*mib)
	task := wholeTask(t, "J", []string{"J"}, tk)
	wantResult(t, runTask(t, p.other.client(), task)[1], errs.Unknown, "")
	task.Items[0].Replica = true
	wantResult(t, runTask(t, p.client(), task)[1], errs.Unknown, "")
	p.fetched(0, 0)
	if _, n := p.tier.Usage(testMount, ""); n != tk.Length || p.tier.AnyUnclaimed() {
		t.Errorf("%d bytes are kept as owned; unclaimed: %v", n, p.tier.AnyUnclaimed())
	}
}

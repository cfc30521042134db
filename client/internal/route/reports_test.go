package route

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"millrace/block"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func TestAReadIsCountedByItsBytes(t *testing.T) {
	const size = 1000
	for name, c := range map[string]struct{ piece, pieces, reads int64 }{
		"whole":                  {size, 3, 3},
		"by ranges":              {size / 10, 30, 3},
		"with a byte at an open": {size/2 + 1, 6, 3},
		"headers":                {10, 20, 0},
	} {
		r, reads := newReports(), int64(0)
		for range c.pieces {
			if r.add(block.FileID{1}, size, c.piece) {
				reads++
			}
		}
		if reads != c.reads {
			t.Errorf("%s: %d reads, want %d", name, reads, c.reads)
		}
	}
}

func TestKeeperIsBypassedUntilItWantsAFile(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	neverSlow(t, r, c.workers...)
	var wants atomic.Bool
	local.FailWith(func(*block.Ticket, block.Extent) error {
		if wants.Load() {
			return nil
		}
		return errs.NoSpace
	})
	read := func() { check(t, open(t, r, "/x"), workertest.BytesOf(tk), 0, 1000) }
	for range 3 * bypassAfter {
		read()
	}
	if !must.Poll(func() bool { return local.Reported.Load() == 3*bypassAfter }) || local.Reads.Load() != bypassAfter+2*bypassAfter/probeEvery {
		t.Fatalf("the worker knows of %d reads, and %d waited for it", local.Reported.Load(), local.Reads.Load())
	}
	wants.Store(true)
	for range probeEvery {
		read()
	}
	asked := local.Reads.Load()
	if read(); local.Reads.Load() != asked+1 {
		t.Error("an admitted file is not read on this host")
	}
}

func TestReadsAreReportedAtTheEnd(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	knownTo(t, r, local)
	keeper, _ := open(t, r, "/x").firstWorker(true)
	ended := &Router{deps: r.deps, workers: r.workers, reports: newReports()}
	ended.reports.queue <- report{keeper, tk}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if ended.sendReports(ctx); local.Reported.Load() != 1 {
		t.Error("it was not")
	}
}

func TestFetchGoesOnAtTheNextOwner(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", fetchStep+5, 2*fetchStep, time.Time{})
	first, second := c.workers[c.owner(tk, 0, 0)], c.workers[c.owner(tk, 0, 1)]
	first.FailWith(func(_ *block.Ticket, e block.Extent) error {
		return map[bool]error{true: errs.Unavailable}[e.Offset > 0]
	})
	must.OK(t, open(t, c.dial(t, func(*Config) {}), "/x").Fetch(t.Context()))
	if first.Hinted.Load() != fetchStep || second.Hinted.Load() != 5 {
		t.Errorf("the owners have fetched %d and %d bytes", first.Hinted.Load(), second.Hinted.Load())
	}
}

func TestBypassHidesFewCopies(t *testing.T) {
	ticket := func(i int) *block.Ticket {
		tk := &block.Ticket{Path: fmt.Sprint(i), Length: 1}
		tk.FileID = tk.Derive()
		return tk
	}
	for every, want := range map[int]bool{10: false, 1000: true} {
		b := newBypass()
		var skipped []bool
		for i := range 1500 {
			skipped = append(skipped, b.skips(ticket(i)))
			b.note(ticket(i), map[bool]error{true: errs.NoSpace}[i%every != 0])
		}
		if slices.Contains(skipped, true) != want || b.skips(ticket(0)) {
			t.Errorf("with a copy of every %dth file, some are bypassed: %v; a known copy is: %v", every, !want, b.skips(ticket(0)))
		}
	}
}

func TestAnOwnerOnThisHostIsNeverBypassed(t *testing.T) {
	c := newCluster(t, 1)
	tk := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	knownTo(t, r, local)
	r.bypass.declines.Store(bypassAfter)
	if open(t, r, "/x").bypassesKeeper() {
		t.Error("it is")
	}
}

package route

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"millrace/block"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func TestDeclinedFilesAreReportedUntilTheyAreAdmitted(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	knownTo(t, r, local)
	var asked atomic.Int64
	local.FailWith(func(*block.Ticket, block.Extent) error { asked.Add(1); return errs.NoSpace })
	read := func() { check(t, open(t, r, "/x"), workertest.BytesOf(tk), 0, 1000) }
	for range 3 * bypassAfter {
		read()
	}
	if !must.Poll(func() bool { return asked.Load() == 3*bypassAfter }) || local.Reads.Load() != bypassAfter {
		t.Fatalf("the worker knows of %d reads, and %d waited for it", asked.Load(), local.Reads.Load())
	}
	r.askKeeper(t.Context(), local.ID, []*block.Ticket{tk, tk})
	f := open(t, r, "/x")
	if !errors.Is(f.NotLocal(), errDeclined) {
		t.Fatal("the keeper is asked again, although it has declined all")
	}

	local.FailWith(nil)
	read()
	if !must.Poll(func() bool { return f.NotLocal() == nil }) {
		t.Fatal("an admitted file is still taken for declined")
	}
	if read(); local.Reads.Load() != bypassAfter+1 {
		t.Error("an admitted file is not read on this host")
	}
}

func TestAnOwnerOnThisHostIsNeverBypassed(t *testing.T) {
	c := newCluster(t, 1)
	tk := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	knownTo(t, r, local)
	r.declined.inARow.Store(bypassAfter)
	must.OK(t, open(t, r, "/x").NotLocal())
}

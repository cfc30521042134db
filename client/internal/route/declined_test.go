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
	for range 20 {
		read()
	}
	if !must.Poll(func() bool { return asked.Load() == 20 }) || local.Reads.Load() != 1 {
		t.Fatalf("the worker knows of %d reads, and %d waited for it", asked.Load(), local.Reads.Load())
	}
	r.askKeeper(t.Context(), local.ID, []*block.Ticket{tk, tk})
	f := open(t, r, "/x")
	if !errors.Is(f.NotLocal(), errDeclined) {
		t.Fatal("a file that was declined again is forgotten")
	}

	local.FailWith(nil)
	read()
	if !must.Poll(func() bool { return f.NotLocal() == nil }) {
		t.Fatal("an admitted file is still taken for declined")
	}
	if read(); local.Reads.Load() != 2 {
		t.Error("an admitted file is not read on this host")
	}
}

func TestDeclinedFileWithoutAKeeperIsForgotten(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", 1000, 1<<20, time.Time{})
	r := c.dial(t, func(cfg *Config) { cfg.HostID = "apart" })
	f := open(t, r, "/x")
	check(t, f, workertest.BytesOf(tk), 0, 1000)
	r.declined.set(tk.FileID, true)
	check(t, f, workertest.BytesOf(tk), 0, 1000)
	if r.declined.has(tk.FileID) || !errors.Is(f.NotLocal(), errNoLocalWorker) {
		t.Errorf("declined: %v; %v", r.declined.has(tk.FileID), f.NotLocal())
	}
}

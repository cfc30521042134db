package route

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
)

func TestOneWorkerKeepsAllBlocks(t *testing.T) {
	m, key, order := hotCluster(99, 0, 0)
	m.find(func(w *member) bool { return w.id == order[1] || w.id == order[3] })
	keeper := m.owners(key, 100, 2, never, true)[0].id
	for i := range uint32(50) {
		key := block.Key{Index: i}
		first, owner := m.owners(key, 100, 2, never, true)[0], m.placement.Owners(key, 100, 1)[0]
		if first.id != keeper || !first.here || !first.optional || first.replica != (owner != keeper) {
			t.Fatalf("block %d of %s is read from %+v, others from %s", i, owner, first, keeper)
		}
	}
}

// besideWorker returns a router on the host of a worker that is the last choice for a file.
func besideWorker(t *testing.T, c *cluster, tk *block.Ticket) (*Router, *workertest.Worker) {
	t.Helper()
	i := c.owner(tk, 0, len(c.workers)-1)
	c.stops[i]()
	local := c.workers[i]
	local.BootID = "here"
	local.Serve(t, "", filepath.Join(t.TempDir(), "s"))
	c.announce()
	return c.dial(t, func(cfg *Config) { cfg.HostID = local.BootID }), local
}

func TestDeclinedReadsGoToTheOwner(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", smallFile+1, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	local.FailWith(func(*block.Ticket, block.Extent) error { return errs.NoSpace })
	for range 20 {
		check(t, open(t, r, "/x"), workertest.BytesOf(tk), 0, 1000)
	}
	if asked, served := local.Reads.Load(), c.workers[c.owner(tk, 0, 0)].Reads.Load(); asked != 20 || served != 20 || r.workers.tripped(local.ID) {
		t.Errorf("%d reads were declined and %d served; circuit breaker open: %v", asked, served, r.workers.tripped(local.ID))
	}
}

func TestOwnerSendsReadersOfASharedFileToTheKeeper(t *testing.T) {
	for name, hasRoom := range map[string]bool{"with room": true, "without": false} {
		c := newCluster(t, 3)
		tk := c.master.addFile("/x", "1", bulkSize, bulkSize, time.Time{})
		r, local := besideWorker(t, c, tk)
		owner := c.workers[c.owner(tk, 0, 0)]
		var shared atomic.Bool
		var served atomic.Int64
		owner.DeclineIf(func(req blockio.ReadRequest) bool { return req.MayCopy && shared.Load() })
		local.DeclineIf(func(req blockio.ReadRequest) bool {
			if req.Shared && hasRoom {
				served.Add(1)
				return false
			}
			return true
		})
		f := open(t, r, "/x")
		for i := range int64(8) {
			shared.Store(i >= 3)
			check(t, f, workertest.BytesOf(tk), i<<20, 1<<20)
		}
		if n := served.Load(); n != map[bool]int64{true: 5}[hasRoom] {
			t.Errorf("%s: the keeper has served %d pieces", name, n)
		}
		for range 20 {
			if check(t, open(t, r, "/x"), workertest.BytesOf(tk), 0, 1000); r.workers.tripped(owner.ID) {
				t.Fatalf("%s: the owner's circuit breaker is open", name)
			}
		}
	}
}

func TestLargeFilesAreHedgedLate(t *testing.T) {
	c := newCluster(t, 3)
	tk := c.master.addFile("/x", "1", bulkSize, 1<<20, time.Time{})
	r, local := besideWorker(t, c, tk)
	keeper, owner := knownTo(t, r, local), knownTo(t, r, c.workers[c.owner(tk, 0, 0)])
	r.hedges = newBudget(1)
	for name, change := range map[string]func(*hedgedRead){
		"":                func(*hedgedRead) {},
		"a smaller file":  func(v *hedgedRead) { v.f.size-- },
		"from the owner":  func(v *hedgedRead) { v.from = owner },
		"a long wait":     func(v *hedgedRead) { v.began = time.Now().Add(-keeperPatience) },
		"a silent keeper": func(*hedgedRead) { keeper.mute.Store(true) },
		"a silent owner":  func(*hedgedRead) { owner.mute.Store(true) },
	} {
		keeper.mute.Store(false)
		owner.mute.Store(false)
		h := hedge{read: hedgedRead{f: open(t, r, "/x"), key: block.Key{File: tk.FileID}, from: keeper, began: time.Now().Add(time.Hour)}}
		change(&h.read)
		if to, _, _ := h.next(); (to == nil) != (name == "" || name == "from the owner") {
			t.Errorf("%q: the hedge goes to %v", name, to)
		}
	}
}

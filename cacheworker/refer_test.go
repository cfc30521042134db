package cacheworker

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/referral"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/internal/testmode"
	"millrace/internal/vfs"
	"millrace/ufs"
)

// swarm is the owner of a large file, and workers that copy it. Only the owner's under-store has the file,
// so a read fails if another worker fetches it.
type swarm struct {
	t      *testing.T
	master *reporttest.Master
	owner  *rig
	others []*rig
	file   *block.Ticket
}

func newSwarm(t *testing.T, workers int, disk vfs.FS) *swarm {
	t.Helper()
	s := &swarm{t: t, master: reporttest.NewMaster()}
	o := rigOptions{masters: []string{reporttest.Serve(t, s.master)}, cfg: func(c *Config) {
		c.PeerTimeout, c.Heartbeat = size.Duration(time.Minute), size.Duration(time.Second)
	}}
	placement := &api.Placement{Epoch: 1, WholeFileLimit: 1 << 40}
	all := make([]*rig, workers)
	for i := range all {
		all[i] = newRig(t, o)
		o.disk = disk
		placement.Workers = append(placement.Workers, &api.PlacedWorker{Id: string(all[i].w.ID()), Weight: 1})
		s.master.Set(func() { s.master.Holders = append(s.master.Holders, all[i].holder()) })
	}
	for _, r := range all {
		r.w.owners.Set(placement)
	}
	s.owner, s.others, s.file = all[0], all[1:], ticketOf("model", "v", referral.MinLength+777)
	s.file.BlockSize = block.DefaultBlockSize
	for s.file.FileID = s.file.Derive(); s.owner.w.owners.Owner(s.file, 0) != s.owner.w.ID(); s.file.FileID = s.file.Derive() {
		s.file.Tag = s.file.FileID.String()
	}
	s.owner.store.put(s.file.Path, s.file.Tag, s.file.Length)
	return s
}

// readAll reads the file on the hosts of some workers at once, and compares the bytes.
func (s *swarm) readAll(on ...*rig) {
	var g sync.WaitGroup
	defer g.Wait()
	for _, r := range on {
		h := r.open(r.unix, s.file)
		g.Go(func() {
			defer r.unix.CloseHandle(h)
			buf := make([]byte, mib)
			for off := int64(0); off < s.file.Length; off += mib {
				p := buf[:min(mib, s.file.Length-off)]
				_, err := r.unix.ReadAt(s.t.Context(), h, p, off, blockio.ReadOptions{Replica: true, Optional: true, Shared: true})
				if err != nil || !bytes.Equal(p, s.owner.store.data(s.file.Path)[off:][:len(p)]) {
					s.t.Errorf("wrong bytes at %d: %v", off, err)
					return
				}
			}
		})
	}
}

// busiest waits until so many copies of the file count as sent, and returns the most that one worker has sent.
func (s *swarm) busiest(copies int) (most float64) {
	s.t.Helper()
	must.Eventually(s.t, "each copy is sent once", func() bool {
		var sum int64
		for _, r := range append([]*rig{s.owner}, s.others...) {
			sent := r.w.counters.peerSent.Load()
			sum, most = sum+sent, max(most, float64(sent)/float64(s.file.Length))
		}
		return sum == int64(copies)*s.file.Length
	})
	return most
}

func TestEveryHolderServes(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, testmode.Bulk(t, 8, 100), nil)
	s.readAll(s.others...)
	if most := s.busiest(len(s.others)); most > 2 {
		t.Errorf("a worker has sent the file %.2f times", most)
	}
	s.owner.fetched(-1, s.file.Length)
}

func TestHoldersServeWhatIsNotWrittenYet(t *testing.T) {
	disk := stalledDisk{vfs.OS(), make(chan struct{})}
	defer close(disk.resume)
	s := newSwarm(t, 4, disk)
	s.readAll(s.others...)
	if most := s.busiest(3); most > 2 {
		t.Errorf("a worker has sent the file %.2f times", most)
	}
}

func TestFailedSourcesSendReadersToTheOwner(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*swarm, *rig){
		"stopped": func(_ *swarm, r *rig) { r.stop() },
		"evicted": func(s *swarm, r *rig) {
			_, _, err := r.tier.Drop(testMount, s.file.Path)
			must.OK(s.t, err)
		},
		"damaged": func(s *swarm, r *rig) { damage(s.t, r.dir, s.owner.store.data(s.file.Path)[100:164]) },
		"unknown": func(s *swarm, _ *rig) {
			s.master.Set(func() { s.master.Holders = []*api.Holder{s.owner.holder(), s.others[1].holder()} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t, 4, nil)
			first, second, third := s.others[0], s.others[1], s.others[2]
			s.readAll(first)
			s.readAll(second)
			must.Eventually(t, "the first copy", func() bool { return len(first.w.fetcher.InFlight(s.file.FileID)) == 0 })
			fail(s, first)
			s.readAll(third)
			must.Eventually(t, "the owner has sent one fetch, and the second worker the rest", func() bool {
				return s.owner.w.counters.peerSent.Load() == 2*s.file.Length+mib && second.w.counters.peerSent.Load() == s.file.Length-mib
			})
			s.owner.fetched(-1, s.file.Length)
		})
	}
}

func TestReferredReadsWaitButFetchNothing(t *testing.T) {
	r := newRig(t, rigOptions{})
	tk := r.store.put("f", "v1", 1000)
	h := r.open(r.conn, tk)
	read := func() error {
		_, err := r.conn.ReadAt(t.Context(), h, make([]byte, tk.Length), 0, blockio.ReadOptions{CachedOnly: true, Referred: true, Checked: true})
		return err
	}
	if err := read(); !errors.Is(err, errs.NotCached) {
		t.Errorf("without a fetch: %v", err)
	}
	r.fetched(0, 0)
	for _, c := range []struct{ fetch, want error }{{errs.Stale, errs.NotCached}, {}} {
		r.store.setBefore(func(context.Context, ufs.Object, block.Extent) error {
			if !must.Poll(func() bool { return r.w.fetcher.InFlight(tk.FileID)[0].Priority == priorityOf(blockio.PriorityRead) }) {
				t.Error("the read has not joined the fetch")
			}
			return c.fetch
		})
		must.OK(t, r.conn.Prefetch(t.Context(), []*block.Ticket{tk}, soon(tk.Length)))
		if err := read(); !errors.Is(err, c.want) {
			t.Errorf("after a fetch that ended with %v: %v", c.fetch, err)
		}
	}
}

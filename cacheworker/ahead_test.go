package cacheworker

import (
	"errors"
	"math/rand/v2"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/ufs"
)

// readInOrder reads e a page at a time, and waits for the read-ahead that this has started.
func (r *rig) readInOrder(tk *block.Ticket, h uint32, e block.Extent) {
	r.t.Helper()
	for off := e.Offset; off < e.End(); off += block.PageSize {
		must.OK(r.t, r.read(r.conn, tk, h, block.Extent{Offset: off, Length: block.PageSize}))
	}
	must.Eventually(r.t, "the end of read-ahead", func() bool { return len(r.w.fetcher.InFlight(tk.FileID)) == 0 })
}

// fetchAhead asks for a small file as a mount does before it is opened.
func (r *rig) fetchAhead(tk *block.Ticket, p blockio.Priority) error {
	r.t.Helper()
	fd, err := r.descriptorWith(tk, blockio.DescriptorOptions{Fill: true, Priority: p})
	if err != nil {
		return err
	}
	return fd.Close()
}

func (r *rig) unusedReadAhead() int64 { return r.w.ahead.Fetched.Load() - r.w.ahead.Used.Load() }

func TestUnusedReadAheadIsCounted(t *testing.T) {
	r := newRig(t, rigOptions{})
	tk := r.store.putSparse("f", "v1", 32*mib)
	r.readInOrder(tk, r.open(r.conn, tk), block.Extent{Length: 2 * mib})
	_, fetched := r.store.fetched()
	unused := r.unusedReadAhead()
	if unused != fetched-2*mib || unused == 0 || unused > 4*mib {
		t.Errorf("%d bytes were fetched for 2 MiB, and %d count as unused", fetched, unused)
	}
	small := r.store.put("small", "v1", 1000)
	must.OK(t, r.fetchAhead(small, blockio.PriorityLoad))
	if got := r.unusedReadAhead() - unused; got != 1000 {
		t.Errorf("%d bytes of a file that nobody has opened count as unused", got)
	}
	must.OK(t, r.w.Touch(t.Context(), []blockio.Touch{{FileID: small.FileID, Count: 1}}))
	if got := r.unusedReadAhead() - unused; got != 0 {
		t.Errorf("%d bytes of a file that was opened count as unused", got)
	}
}

func TestReadAheadOff(t *testing.T) {
	r := newRig(t, rigOptions{options: map[string]string{ufs.OptionReadAhead: ufs.ReadAheadOff}})
	tk := r.store.putSparse("f", "v1", 32*mib)
	r.readInOrder(tk, r.open(r.conn, tk), block.Extent{Length: 2 * mib})
	r.fetched(8, 2*mib)
	small := r.store.put("small", "v1", 1000)
	if err := r.fetchAhead(small, blockio.PriorityLoad); !errors.Is(err, errs.NotCached) {
		t.Errorf("a file that nobody has opened: %v", err)
	}
	must.OK(t, r.fetchAhead(small, blockio.PriorityRead))
	r.fetched(1, 1000)
}

func TestShuffledReadsFillFreeSpace(t *testing.T) {
	for capacity, fills := range map[size.Bytes]bool{256 * size.MiB: true, 20 * size.MiB: false} {
		r := newRig(t, rigOptions{capacity: capacity})
		tk := r.store.putSparse("f", "v1", 16*mib)
		tk.BlockSize = block.DefaultBlockSize
		tk.FileID = tk.Derive()
		h := r.open(r.conn, tk)
		for _, page := range rand.New(rand.NewPCG(1, 2)).Perm(64)[:40] {
			must.OK(t, r.read(r.conn, tk, h, block.Extent{Offset: int64(page) * block.PageSize, Length: 4096}))
		}
		must.Eventually(t, "the end of read-ahead", func() bool { return len(r.w.fetcher.InFlight(tk.FileID)) == 0 })
		want := 40 * block.PageSize
		if fills {
			want = tk.Length
		}
		if _, got := r.store.fetched(); got != want {
			t.Errorf("with a cache of %v, %d bytes were fetched, want %d", capacity, got, want)
		}
	}
}

func TestSpeculationNeedsFreeSpace(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 16 * size.MiB})
	must.OK(t, r.fetchAhead(r.store.put("a", "v1", 1000), blockio.PriorityRepair))
	for _, name := range []string{"1", "2", "3", "4", "5", "6", "7"} {
		tk := r.store.putSparse(name, "v1", 2*mib)
		r.mustRead(tk, tk.Geometry().Whole())
	}
	tk := r.store.put("b", "v1", 1000)
	if err := r.fetchAhead(tk, blockio.PriorityRepair); !errors.Is(err, errs.NotCached) {
		t.Errorf("with a full cache: %v", err)
	}
	must.OK(t, r.fetchAhead(tk, blockio.PriorityLoad))
}

// Of a file that is spread over the workers, each fetches ahead its own blocks and no others.
func TestReadAheadOfOwnBlocks(t *testing.T) {
	r := newRig(t, rigOptions{capacity: 256 * size.MiB})
	r.w.owners.Set(&api.Placement{Workers: []*api.PlacedWorker{{Id: "other", Weight: 1}, {Id: string(r.w.ID()), Weight: 1}}})
	tk := r.store.putSparse("f", "v1", 256*mib)
	tk.BlockSize = mib
	tk.FileID = tk.Derive()
	var own []block.Extent
	for i := range tk.Geometry().Blocks() {
		if e := tk.Geometry().Block(i); r.w.owners.Owner(tk, e.Offset) == r.w.ID() {
			own = append(own, e)
		}
	}
	h := r.open(r.conn, tk)
	for _, e := range own[:30] {
		r.readInOrder(tk, h, e)
	}
	var want int64
	for _, e := range own {
		held, err := r.tier.Acquire(r.w.owners.FileOf(tk, placement.Owned), e)
		must.OK(t, err)
		want += e.Length - pagesIn(held.Missing())*block.PageSize
		held.Release()
	}
	if _, got := r.store.fetched(); got != want || got <= 30*mib {
		t.Errorf("%d bytes were fetched for a reader of 30 MiB, %d of them in own blocks", got, want)
	}
}

func TestThrottlingNarrowsTheWindow(t *testing.T) {
	r := newRig(t, rigOptions{})
	tk := r.store.put("f", "v1", 1000)
	r.mustRead(tk, tk.Geometry().Whole())
	throttled, ok := r.store.obs.(ufs.ThrottleObserver)
	if !ok {
		t.Fatal("the store cannot say that it is throttled")
	}
	window := r.w.mounts.Window(testMount)
	before := window.Size()
	for i := range 24 { // three rounds
		throttled.Throttled()
		tk := r.store.put(string(rune('A'+i)), "v1", 1000)
		r.mustRead(tk, tk.Geometry().Whole())
	}
	if got := window.Size(); got > before/2 {
		t.Errorf("the window went from %d to %d", before, got)
	}
}

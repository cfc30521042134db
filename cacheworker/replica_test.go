package cacheworker

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/vfs"
	"millrace/tier"
)

// place makes a placement of both workers known to both, in which other owns
// everything.
func (p *pair) place(own *rig) { p.placeAbove(own, 1<<40) }

// placeAbove places files longer than limit by their blocks.
func (p *pair) placeAbove(own *rig, limit int64) {
	placement := &api.Placement{Epoch: 1, WholeFileLimit: limit, Workers: []*api.PlacedWorker{{Id: string(own.w.ID()), Weight: 1}}}
	for _, r := range []*rig{p.rig, p.other} {
		r.w.owners.Set(placement)
	}
}

// readReplica reads the whole file as a client of the worker's host does.
func (p *pair) readReplica(tk *block.Ticket) {
	p.t.Helper()
	got := make([]byte, tk.Length)
	if err := p.readWith(p.rig, tk, got, blockio.ReadOptions{Replica: true}); err != nil {
		p.t.Fatalf("read %s: %v", tk.Path, err)
	}
	if !slices.Equal(got, p.store.data(tk.Path)) {
		p.t.Fatalf("%s: wrong bytes", tk.Path)
	}
}

func (p *pair) readWith(r *rig, tk *block.Ticket, b []byte, o blockio.ReadOptions) error {
	h, err := r.conn.Open(p.t.Context(), tk)
	if err != nil {
		return err
	}
	defer r.conn.CloseHandle(h)
	_, err = r.conn.ReadAt(p.t.Context(), h, b, 0, o)
	return err
}

// TestReplicaComesFromOwner: the owner asks the under-store, once, and both
// keep the file; what is there is read again without anybody else.
func TestReplicaComesFromOwner(t *testing.T) {
	t.Parallel()
	for _, length := range []int64{1, block.PageSize, 3*mib + 777, 12 * mib} {
		t.Run(fmt.Sprint(length), func(t *testing.T) {
			p := newPair(t)
			p.place(p.other)
			tk := p.put("f", length)
			p.readReplica(tk)
			p.fetched(0, 0)
			if _, n := p.other.store.fetched(); n != length {
				t.Errorf("the owner fetched %d bytes, want %d", n, length)
			}
			if _, n := p.tier.Cached(tk.FileID); n != length || p.tier.Status()[0].Replicas < length {
				t.Errorf("%d bytes are kept, %d as replicas, want %d", n, p.tier.Status()[0].Replicas, length)
			}
			if n := p.other.tier.Status()[0].Replicas; n != 0 {
				t.Errorf("the owner has %d bytes of replicas", n)
			}
			sent := p.other.w.counters.peerSent.Load()
			p.readReplica(tk)
			if again := p.other.w.counters.peerSent.Load(); sent != length || again != sent {
				t.Errorf("the owner sent %d bytes, and %d when it was read again", sent, again-sent)
			}
		})
	}
}

// TestReplicaOfABlock: of a file that is placed by its blocks, a block that is
// read here too comes from its owner, though that has only part of it, and is
// kept beside those that are owned here, as they are.
func TestReplicaOfABlock(t *testing.T) {
	p := newPair(t)
	p.placeAbove(p.other, 0)
	tk := p.put("f", 3*mib)
	p.other.mustRead(tk, block.Extent{Length: mib})
	p.readReplica(tk)
	p.fetched(0, 0)
	if _, n := p.other.store.fetched(); n < tk.Length {
		t.Errorf("the owner fetched %d bytes, want %d", n, tk.Length)
	}
	if _, n := p.tier.Cached(tk.FileID); n != tk.Length || p.tier.Status()[0].Replicas != 0 {
		t.Errorf("%d bytes are kept, %d of them as replicas, want %d and none", n, p.tier.Status()[0].Replicas, tk.Length)
	}
}

// TestReplicaWithoutOwner: where it does not answer, the under-store is asked.
func TestReplicaWithoutOwner(t *testing.T) {
	p := newPair(t)
	p.place(p.other)
	tk := p.put("f", 3*mib)
	p.other.stop()
	p.readReplica(tk)
	p.fetched(1, tk.Length)
	p.had(0, 0, 1)
}

// TestOwnFileIsNoReplica, whatever the client believes.
func TestOwnFileIsNoReplica(t *testing.T) {
	p := newPair(t)
	p.master.Set(func() { p.master.Holders = nil })
	p.place(p.rig)
	tk := p.put("f", mib)
	p.readReplica(tk)
	p.fetched(1, tk.Length)
	if n := p.tier.Status()[0].Replicas; n != 0 {
		t.Errorf("%d bytes of replicas", n)
	}
}

// TestReadThroughIsOneHop: who does not own the file has nothing to give but
// what it caches.
func TestReadThroughIsOneHop(t *testing.T) {
	p := newPair(t)
	p.place(p.rig)
	tk := p.put("f", mib)
	got := make([]byte, tk.Length)
	if err := p.readWith(p.other, tk, got, blockio.ReadOptions{ReadThrough: true}); !errors.Is(err, errs.NotCached) {
		t.Fatalf("%v", err)
	}
	p.other.fetched(0, 0)
	p.other.mustRead(tk, tk.Geometry().Whole())
	if err := p.readWith(p.other, tk, got, blockio.ReadOptions{ReadThrough: true}); err != nil {
		t.Fatal(err)
	}
}

// TestReplicaThatIsNotKept goes through the owner, too.
func TestReplicaThatIsNotKept(t *testing.T) {
	t.Parallel()
	p := newPairWith(t, time.Minute)
	p.place(p.other)
	tk := p.put("f", p.tier.Status()[0].Capacity*3/4) // more than the share
	p.readReplica(tk)
	p.fetched(0, 0)
	if _, n := p.tier.Cached(tk.FileID); n != 0 {
		t.Errorf("%d bytes are kept", n)
	}
}

func TestConnectedOwnerIsAskedWithoutAMaster(t *testing.T) {
	p := newPair(t)
	p.place(p.other)
	p.readReplica(p.put("first", 1000))
	elsewhere := &api.Holder{Id: string(p.other.w.ID()), Addresses: p.holder().GetAddresses()}
	p.master.Set(func() { p.master.Holders = []*api.Holder{elsewhere} })
	p.readReplica(p.put("second", 1000))
	p.fetched(0, 0)
}

// readOptional reads the whole file as a client does that the owner has sent here.
func (p *pair) readOptional(tk *block.Ticket) error {
	p.t.Helper()
	got := make([]byte, tk.Length)
	err := p.readWith(p.rig, tk, got, blockio.ReadOptions{Replica: true, Optional: true, Shared: true})
	if err == nil && !slices.Equal(got, p.store.data(tk.Path)) {
		p.t.Fatalf("%s: wrong bytes", tk.Path)
	}
	return err
}

func TestReplicaNeedsEvidence(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.place(p.other)
	tk := p.put("f", mib)
	report := blockio.PrefetchOptions{Priority: blockio.PriorityLoad, WasRead: true}
	p.hint(report, tk)
	_, err := p.descriptorWith(tk, blockio.DescriptorOptions{Optional: true})
	read := func() error {
		return p.readWith(p.rig, tk, make([]byte, tk.Length), blockio.ReadOptions{Replica: true, Optional: true})
	}
	if first := read(); !errors.Is(err, errs.NoSpace) || !errors.Is(first, errs.NoSpace) {
		t.Fatalf("a descriptor: %v; a read: %v", err, first)
	}
	p.other.fetched(0, 0)
	must.Eventually(t, "further reports are evidence", func() bool {
		p.hint(report, tk)
		_, err := p.descriptorWith(tk, blockio.DescriptorOptions{Optional: true})
		return errors.Is(err, errs.NotCached)
	})
	must.OK(t, read())
	must.Eventually(t, "the copy", func() bool { return p.holds(tk) })
}

func TestSharedFileIsCopiedFromItsBeginning(t *testing.T) {
	p := newPair(t)
	p.place(p.other)
	tk := p.put("f", 2*mib)
	_, err := p.conn.ReadAt(t.Context(), p.open(p.conn, tk), make([]byte, mib), mib, blockio.ReadOptions{Replica: true, Optional: true, Shared: true})
	must.OK(t, err)
	must.Eventually(t, "the copy", func() bool { return p.holds(tk) })
}

func TestReplicaWithoutSpaceIsDeclined(t *testing.T) {
	p := newPairOf(t, time.Minute, rigOptions{capacity: 16 * mib})
	p.place(p.other)
	kept, other := p.put("kept", 8*mib), p.put("other", 1000)
	p.tier.NoteShared(tier.FileOf(other))
	if !p.tier.AdmitsReplica(p.w.owners.FileOf(other, placement.Optional)) {
		t.Fatal("it is declined while there is space")
	}
	must.OK(t, p.readOptional(kept))
	must.Eventually(t, "the copy", func() bool { return p.holds(kept) })
	_, err := p.descriptorWith(other, blockio.DescriptorOptions{Optional: true})
	if read := p.readOptional(other); !errors.Is(err, errs.NoSpace) || !errors.Is(read, errs.NoSpace) {
		t.Fatalf("a descriptor: %v; a read: %v", err, read)
	}
	must.OK(t, p.readOptional(kept))
	if _, n := p.other.store.fetched(); n != kept.Length {
		t.Errorf("the owner fetched %d bytes", n)
	}
}

// stalledDisk holds back the writes of cached files until resume is closed.
type stalledDisk struct {
	vfs.FS

	resume chan struct{}
}

type stalledFile struct {
	vfs.File

	resume chan struct{}
}

func (d stalledDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil || !strings.Contains(name, "/data/") {
		return f, err
	}
	return stalledFile{f, d.resume}, nil
}

func (f stalledFile) WriteAt(p []byte, off int64) (int, error) {
	<-f.resume
	return f.File.WriteAt(p, off)
}

func TestReadersDoNotWaitForTheDisk(t *testing.T) {
	t.Parallel()
	disk := stalledDisk{vfs.OS(), make(chan struct{})}
	p := newPairOf(t, time.Minute, rigOptions{disk: disk})
	resume := sync.OnceFunc(func() { close(disk.resume) })
	defer resume()
	p.place(p.other)
	tk := p.put("f", 9*mib+5)
	must.OK(t, p.readOptional(tk))
	must.OK(t, p.readOptional(tk))
	p.had(10, 0, 0) // one request for each block

	for i := 0; !errors.Is(p.readOptional(p.put(fmt.Sprint(i), 10)), errs.NoSpace); i++ {
		if i == 1500 {
			t.Fatal("the pages that wait for the disk have no bound")
		}
	}
	resume()
	must.Eventually(t, "the copy", func() bool { return p.holds(tk) && !p.w.fetcher.DropsReplicas() })
	must.OK(t, p.readOptional(p.put("later", 10)))
}

func TestOwnerFetchesAllChunksAtOnce(t *testing.T) {
	p := newPair(t)
	p.place(p.other)
	tk := p.put("f", 4*mib)
	tk.BlockSize = block.DefaultBlockSize
	tk.FileID = tk.Derive()
	must.OK(t, p.readOptional(tk))
	p.other.fetched(1, tk.Length)
}

func TestFailingDiskDeclinesReplicas(t *testing.T) {
	t.Parallel()
	disk := vfs.Faulty(vfs.OS())
	p := newPairOf(t, time.Minute, rigOptions{disk: disk})
	p.place(p.other)
	disk.Set(vfs.Rule{Ops: []string{"write"}, Path: "/data/", Err: "ENOSPC"})
	tk := p.put("f", mib)
	must.OK(t, p.readOptional(tk))
	must.Eventually(t, "a declined read", func() bool { return errors.Is(p.readOptional(tk), errs.NoSpace) })
	disk.Set()
	must.Eventually(t, "the copy", func() bool { return p.readOptional(tk) == nil && p.holds(tk) })
	p.fetched(0, 0)
}

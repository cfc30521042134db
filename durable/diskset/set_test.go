package diskset_test

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"slices"
	"testing"

	"millrace/block"
	"millrace/durable/diskset"
	"millrace/durable/segment"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/vfs"
)

const dir = "/w1"

var (
	errFails     = errs.Errorf(errs.Unavailable, "it fails")
	errHangs     = errs.Errorf(errs.Timeout, "it hangs")
	errUnmounted = errors.New("it is not mounted")
)

type disk struct {
	fs               *vfs.MemFS
	device           uint64
	fault, unmounted error
}

func (d *disk) Check() error            { return cmp.Or(d.unmounted, d.fault) }
func (d *disk) CheckMounted() error     { return d.unmounted }
func (d *disk) Fault() error            { return d.fault }
func (d *disk) Device() (uint64, error) { return d.device, nil }

func (d *disk) replicas(t *testing.T) []uint64 {
	t.Helper()
	ids, err := segment.NewStore(d.fs, dir).List()
	must.OK(t, err)
	return ids
}

func newDisks(mebibytes ...int64) (all []*disk) {
	for i, n := range mebibytes {
		all = append(all, &disk{fs: vfs.NewMem(n<<20, 1<<20), device: uint64(i)})
	}
	return all
}

// start is the start of a worker.
func start(disks []*disk) *diskset.Set {
	var all []diskset.Disk
	for _, d := range disks {
		all = append(all, diskset.Disk{Health: d, FS: d.fs, Dir: dir})
	}
	return diskset.New(all...)
}

func content(id uint64, size int) []byte { return bytes.Repeat([]byte{byte(id)}, size) }

func put(s *diskset.Set, id uint64, size int) (block.Span, error) {
	w, err := s.Create(id, id, false)
	if err != nil {
		return block.Span{}, err
	}
	defer w.Close()
	span, err := w.Append(1, content(id, size))
	return span, cmp.Or(err, w.Sync())
}

// putMany writes the replicas 1 to n.
func putMany(t *testing.T, s *diskset.Set, n uint64) (ids []uint64, spans map[uint64]block.Span) {
	t.Helper()
	spans = make(map[uint64]block.Span)
	for id := uint64(1); id <= n; id++ {
		span, err := put(s, id, 100)
		must.OK(t, err)
		ids, spans[id] = append(ids, id), span
	}
	return ids, spans
}

func wantListed(t *testing.T, s *diskset.Set, want []uint64) {
	t.Helper()
	if got, err := s.List(); !slices.Equal(got, want) {
		t.Fatalf("it lists %v, %v; want %v", got, err, want)
	}
}

func TestFillsAllDisks(t *testing.T) {
	t.Parallel()
	disks := newDisks(8, 16, 40)
	s := start(disks)
	free, capacity := s.Space().Free, s.Capacity(t.Context())
	var written int64
	for id := uint64(1); !s.Space().IsFull(); id++ {
		_, err := put(s, id, 1<<20)
		must.OK(t, err)
		written += 1 << 20
	}
	if left := free - written; left < 0 || left > 3*block.MinFreeSpace || capacity != free {
		t.Errorf("%d bytes were written of %d; the capacity was %d", written, free, capacity)
	}
	if now := s.Capacity(t.Context()); now < written || now > capacity {
		t.Errorf("with %d bytes, the capacity is %d", written, now)
	}
}

func TestCountsASharedDiskOnce(t *testing.T) {
	t.Parallel()
	disks := newDisks(40, 40)
	disks[1].device = disks[0].device
	if both, one := start(disks).Space().Free, start(disks[:1]).Space().Free; both != one {
		t.Errorf("two directories have %d bytes, and one %d", both, one)
	}
}

func TestFindsReplicasAfterARestart(t *testing.T) {
	t.Parallel()
	disks := newDisks(40, 40, 40)
	first := start(disks)
	ids, spans := putMany(t, first, 30)
	if _, err := first.Create(1, 1, false); !errors.Is(err, errs.Exists) {
		t.Errorf("a replica is made twice: %v", err)
	}
	slices.Reverse(disks)
	s, got := start(disks), make([]byte, 100)
	wantListed(t, s, ids)
	for id, span := range spans {
		if err := s.Read(got, id, span); err != nil || !bytes.Equal(got, content(id, 100)) {
			t.Errorf("replica %d has other bytes: %v", id, err)
		}
	}
	if err := s.Read(got, 31, spans[1]); !errors.Is(err, errs.Corrupt) {
		t.Errorf("a missing replica: %v", err)
	}
}

func TestADiskThatFailsCostsOnlyItsReplicas(t *testing.T) {
	t.Parallel()
	disks := newDisks(40, 40)
	s := start(disks)
	ids, spans := putMany(t, s, 60)
	lost := disks[0].replicas(t)
	s.Changed()
	disks[0].fault = errFails
	if space := s.Space(); s.Fault() != nil || s.Check() != nil || len(space.Unfit) != 1 || len(space.ByDevice) != 1 || !s.Changed() || s.Changed() {
		t.Fatalf("with one bad disk: %v, %v, %+v; or it has not changed once", s.Fault(), s.Check(), space)
	}
	wantListed(t, s, disks[1].replicas(t))
	for id, span := range spans {
		if err := s.Verify(make([]byte, 1000), id, id, span.Reach()); errors.Is(err, errFails) != slices.Contains(lost, id) {
			t.Errorf("replica %d is verified with %v; the bad disk has %v", id, err, lost)
		}
		must.OK(t, s.Read(make([]byte, 100), id, span))
		_, err := put(s, 100+id, 1)
		must.OK(t, err)
	}
	if disks[0].fault = nil; !s.Changed() || !slices.Equal(disks[0].replicas(t), lost) {
		t.Errorf("its return is no change, or it has got replicas: %v of %v", disks[0].replicas(t), ids)
	}
}

func TestFaultsOfTheWholeSet(t *testing.T) {
	t.Parallel()
	disks := newDisks(40, 40)
	s := start(disks)
	if disks[1].fault = errHangs; !errors.Is(s.Fault(), errHangs) {
		t.Errorf("with a disk that hangs: %v", s.Fault())
	}
	disks[0].fault, disks[1].fault = errFails, errFails
	_, err := s.Create(1, 1, false)
	if !errors.Is(s.Fault(), errFails) || !errors.As(err, new(diskset.UnfitError)) || s.Space().IsFull() {
		t.Errorf("without a disk: %v, %v, %+v", s.Fault(), err, s.Space())
	}
	if gone, _ := s.Remove(1); len(gone) > 0 {
		t.Errorf("%v are gone", gone)
	}
}

func TestRemovalsReachADiskThatWasAbsent(t *testing.T) {
	t.Parallel()
	for name, restarts := range map[string]bool{"while it runs": false, "after a power cut": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disks := newDisks(40, 40, 40)
			s := start(disks)
			ids, _ := putMany(t, s, 90)
			must.OK(t, s.CatchUp())
			disks[0].fault, disks[1].unmounted = errFails, errUnmounted
			if gone, err := s.Remove(ids[:80]...); !slices.Equal(gone, ids[:80]) {
				t.Fatalf("%v are gone: %v", gone, err)
			}
			for _, d := range disks[:2] { // one is back before the other
				if d.fault, d.unmounted = nil, nil; restarts {
					disks[2].fs = disks[2].fs.Crash(1)
					s = start(disks)
				}
				must.OK(t, errors.Join(s.CatchUp(), s.CatchUp()))
			}
			wantListed(t, s, ids[80:])
			if _, err := disks[2].fs.Stat(dir + "/removed"); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the log stays: %v", err)
			}
		})
	}
}

func TestADiskThatRefusesRemovalsHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	disks := newDisks(40, 40)
	ids, _ := putMany(t, start(disks), 60)
	refusing := vfs.Faulty(disks[0].fs, vfs.Rule{Ops: []string{"remove"}, Nth: 1, Err: "EIO"})
	s := diskset.New(diskset.Disk{Health: disks[0], FS: refusing, Dir: dir}, diskset.Disk{Health: disks[1], FS: disks[1].fs, Dir: dir})
	if gone, err := s.Remove(ids...); !slices.Equal(gone, ids) || len(disks[1].replicas(t)) > 0 {
		t.Fatalf("%v are gone: %v", gone, err)
	}
	must.OK(t, s.CatchUp())
	wantListed(t, s, nil)
}

func TestADamagedLogRemovesNothingElse(t *testing.T) {
	t.Parallel()
	disks := newDisks(40, 40)
	ids, _ := putMany(t, start(disks[:1]), 4)
	disks[0].unmounted = errUnmounted
	_, err := start(disks).Remove(1)
	must.OK(t, err)
	log, err := disks[1].fs.OpenFile(dir+"/removed", os.O_WRONLY, 0)
	must.OK(t, err)
	for at, b := range map[int64]byte{0: 3, 12: 2} { // another ID, and the beginning of a record
		_, err = log.WriteAt([]byte{b}, at)
		must.OK(t, err)
	}
	must.OK(t, log.Close())
	_, err = start(disks).Remove(4)
	must.OK(t, err)
	disks[0].unmounted = nil
	s := start(disks)
	must.OK(t, errors.Join(s.CatchUp(), s.CatchUp()))
	wantListed(t, s, ids[:3])
}

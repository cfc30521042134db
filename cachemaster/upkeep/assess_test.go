package upkeep

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
)

const segmentID = 7

// keeperOf returns the keeper of a volume 1 on workers such as "a1" or "b1:silent", whose first
// letters are their failure domains.
func keeperOf(copies int, workers string) *Keeper {
	c := Cluster{Volumes: []Volume{{ID: 1, Copies: copies}}}
	k := New(Deps{Cluster: func() Cluster { return c }})
	for w := range strings.FieldsSeq(workers) {
		id, state, _ := strings.Cut(w, ":")
		k.absent[id] = map[string]int{"late": 1, "silent": urgentTicks, "gone": silentTicks, "hangs": silentTicks, "stuck": silentTicks, "restarts": restartTicks - 1, "boots": restartTicks - 1, "stopped": restartTicks}[state]
		k.disks[id] = &api.DiskReport{FreeBytes: 1 << 30}
		switch state {
		case "full":
			k.disks[id].FreeBytes = 0
		case "unfit", "stuck":
			k.disks[id].Unfit = "it is in memory"
		}
		c.Workers = append(c.Workers, Worker{
			ID: id, Domain: id[:1], Up: k.absent[id] == 0, Left: state == "restarts" || state == "stopped", Unheard: state == "boots" || state == "stuck",
			Draining: state == "drains", DiskFault: map[string]string{"hangs": "the disk hangs"}[state],
		})
	}
	return k
}

// segmentOn returns a sealed segment with replicas such as "a1" or "b1:damaged".
func segmentOn(replicas string) *api.TreeSegment {
	s := &api.TreeSegment{Volume: 1, Live: 100, Written: 100, Length: 200}
	for i, text := range strings.Fields(replicas) {
		worker, state, _ := strings.Cut(text, ":")
		r := &api.TreeReplica{Worker: worker, Id: segmentID, Length: 200, Damaged: state == "damaged"}
		switch state {
		case "behind":
			r.Length = 0
		case "unfinished":
			r.Id, r.Length = uint64(100+i), 0
		case "copy":
			r.Id = uint64(100 + i)
		}
		s.Replicas = append(s.Replicas, r)
	}
	return s
}

func TestAssess(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		copies                  int
		workers, replicas, want string
	}{
		{3, "a1 b1 c1", "a1 b1 c1", "3 readable"},
		{3, "a1 a2 b1", "a1 a2 b1", "2 readable, lacks"},
		{3, "a1 b1 c1:silent", "a1 b1 c1", "2 readable"},
		{3, "a1 b1 c1:gone", "a1 b1 c1", "2 readable, lacks"},
		{3, "a1 b1 c1:hangs", "a1 b1 c1", "2 readable, lacks"},
		{3, "a1 b1 c1:stuck", "a1 b1 c1", "2 readable, lacks"},
		{1, "a1:hangs b1", "a1", "0 readable, lacks"},
		{3, "a1 b1 c1:restarts", "a1 b1 c1", "2 readable"},
		{3, "a1 b1 c1:stopped", "a1 b1 c1", "2 readable, lacks"},
		{3, "a1 b1:late c1:late", "a1 b1 c1", "1 readable"},
		{3, "a1 b1:silent c1:restarts", "a1 b1 c1", "1 readable, lacks"},
		{3, "a1 b1:boots c1:boots", "a1 b1 c1", "1 readable"},
		{2, "a1 b1:restarts", "a1 b1", "1 readable"},
		{3, "a1:gone b1:gone", "a1 b1", "0 readable"},
		{3, "a1 b1 c1", "a1 b1 c1:behind", "2 readable, lacks"},
		{3, "a1 b1 c1", "a1 b1 c1:damaged c1:copy", "3 readable, drops c1"},
		{3, "a1 b1", "a1 b1:damaged b1:copy", "2 readable, lacks, drops b1"},
		{3, "a1 b1 c1", "a1 b1:damaged c1:unfinished", "1 readable, lacks, drops c1"},
		{3, "a1 b1 c1:gone d1", "a1 b1 c1 d1:copy", "3 readable, drops c1"},
		{3, "a1:drains b1 c1", "a1 b1 c1", "3 readable, lacks"},
		{3, "a1:drains b1 c1:silent d1", "a1 b1 c1 d1:copy", "3 readable"},
		{3, "a1:drains b1 c1 d1", "a1 b1 c1 d1:copy", "4 readable, drops a1"},
		{1, "a1 b1 c1", "a1:damaged b1 c1", "2 readable, drops a1, drops c1"},
		{1, "a1", "a1:damaged", "0 readable, lacks"},
	} {
		n := keeperOf(c.copies, c.workers).refresh().assess(segmentID, segmentOn(c.replicas))
		got := fmt.Sprint(n.readable, " readable")
		if n.lacks() {
			got += ", lacks"
		}
		for _, r := range n.surplus {
			got += ", drops " + r.GetWorker()
		}
		if got != c.want {
			t.Errorf("copies=%d on %q of %q: %s, want %s", c.copies, c.replicas, c.workers, got, c.want)
		}
	}
}

func TestOpenSegmentIsLeftToItsPrimary(t *testing.T) {
	t.Parallel()
	s := segmentOn("a1 b1 c1:behind")
	s.Open, s.Holder, s.Written = true, 1, 1<<20
	if n := keeperOf(3, "a1 b1 c1").refresh().assess(segmentID, s); n.readable != 3 || n.lacks() || n.sparse {
		t.Errorf("while its primary is up: %+v", n)
	}
	if n := keeperOf(3, "a1:gone b1 c1").refresh().assess(segmentID, s); n.readable != 1 || !n.lacks() || len(n.surplus) > 0 {
		t.Errorf("without its primary: %+v", n)
	}
}

func TestPlace(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		copies               int
		workers, avoid, want string
		compaction           bool
		refusal              errs.Kind
	}{
		{copies: 1, workers: "a1 b1"},
		{copies: 3, workers: "a1 a2 b1 c1 d1:drains e1:late f1:full g1:unfit", want: "b1 c1"},
		{copies: 3, workers: "a1 b1 c1", avoid: "b1", want: "c1"},
		{copies: 2, workers: "a1 b1", avoid: "b1", want: "b1"},
		{copies: 3, workers: "a1 a2 b1:late", refusal: errs.Busy},
		{copies: 3, workers: "a1 b1:unfit", refusal: errs.Busy},
		{copies: 3, workers: "a1 b1:full", refusal: errs.NoSpace},
		{copies: 3, workers: "a1 b1:full", compaction: true, want: "b1"},
	} {
		change := &api.TreeSegments{Allocate: 20}
		err := keeperOf(c.copies, c.workers).Place("a1", &api.ChangeSegmentsRequest{
			Op: &api.TreeOp{Volume: 1, Change: &api.TreeOp_Segments{Segments: change}}, Avoid: strings.Fields(c.avoid), Compaction: c.compaction,
		})
		if c.refusal != errs.Unknown {
			if errs.KindOf(err) != c.refusal {
				t.Errorf("%+v: %v", c, err)
			}
			continue
		}
		must.OK(t, err)
		for i := range change.GetAllocate() {
			got := slices.Sorted(slices.Values(change.GetSecondaries()[i].GetWorkers()))
			if strings.Join(got, " ") != c.want || int(change.GetQuorum()) != min(c.copies, 2) {
				t.Fatalf("%+v: %v", c, change)
			}
		}
	}
}

func TestSparse(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		live, written int64
		want          bool
	}{{1 << 20, 2 << 20, true}, {2 << 20, 3 << 20, false}, {1, leastWaste, false}} {
		if got := sparse(&api.TreeSegment{Live: c.live, Written: c.written}); got != c.want {
			t.Errorf("%d of %d bytes alive: sparse is %v", c.live, c.written, got)
		}
	}
}

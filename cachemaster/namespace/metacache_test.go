package namespace

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/errs"
	"millrace/ufs"
)

// TestLeftOutNames: what a listing could not show is not taken for missing, and may be
// known from a lookup.
func TestLeftOutNames(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMetaCache(1<<20, time.Now)
		in := func(d time.Duration) time.Time { return time.Now().Add(d) }
		list := func(names ...string) {
			var hidden []ufs.LeftOut
			for _, name := range names {
				hidden = append(hidden, ufs.LeftOut{Path: name, Err: errs.Unsupported})
			}
			c.putListing(1, "d", newWholeEntry(origin{}, "d", []ufs.Info{{Path: "d/a", Size: 1}}, hidden, in(time.Minute), in(time.Minute)))
		}
		want := func(p string, known, found bool, size int64) {
			t.Helper()
			a, ok := c.stat(1, p)
			if ok != known || ok && (a.err == nil) != found || a.info.Size != size {
				t.Errorf("%s: %+v, %t, want known %t, found %t and %d bytes", p, a, ok, known, found, size)
			}
		}
		c.putStat(1, origin{}, "d/hidden", ufs.Info{Path: "d/hidden", Size: 7}, true, in(time.Minute))
		c.putStat(1, origin{}, "d/gone", ufs.Info{Path: "d/gone", Size: 8}, true, in(time.Minute))
		c.putStat(1, origin{}, "d/a", ufs.Info{Path: "d/a", Size: 9}, true, in(time.Minute))
		time.Sleep(time.Second)
		list("d/hidden", "d/odd")
		want("d/a", true, true, 1) // the listing is newer than the lookup
		want("d/gone", true, false, 0)
		want("d/hidden", true, true, 7) // of which the listing says nothing
		want("d/odd", false, false, 0)
		want("d/none", true, false, 0)
		_, small := c.size()
		list("d/hidden", "d/odd", "d/odd2")
		if _, bytes := c.size(); bytes <= small {
			t.Errorf("a third name that is left out takes nothing: %d bytes, %d before", bytes, small)
		}
		list()
		want("d/odd", true, false, 0)
		if e, _ := c.listing(1, "d"); len(e.hidden) != 0 || len(e.leftOut) != 0 {
			t.Errorf("of a listing that left out nothing: %+v", e)
		}
	})
}

// BenchmarkMetadataMemory states what a file of a listing takes in the
// metadata cache.
func BenchmarkMetadataMemory(b *testing.B) {
	const files = 50_000
	heap := func() int64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for b.Loop() {
		before := heap()
		children := make([]ufs.Info, files)
		for i := range children {
			children[i] = ufs.Info{
				Path: fmt.Sprintf("dataset/part-00042/image-%08d.jpeg", i), Type: ufs.File, Size: 100 << 10,
				MTime: time.Unix(1_700_000_000, 0), Tag: fmt.Sprintf("%032x", i),
			}
		}
		c := newMetaCache(1<<40, time.Now)
		c.putListing(1, "dataset/part-00042", newWholeEntry(origin{}, "dataset/part-00042", children, nil, time.Time{}, time.Now().Add(time.Minute)))
		b.ReportMetric(float64(heap()-before)/files, "B/file")
		_, accounted := c.size()
		b.ReportMetric(float64(accounted)/files, "accounted-B/file")
		runtime.KeepAlive(c)
	}
}

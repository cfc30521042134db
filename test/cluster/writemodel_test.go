package cluster

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// writerAgainstAModel changes a file around the ends of its chunks and parts, also
// while those are on their way.
func writerAgainstAModel(t *testing.T, w *writing) {
	cl, rnd, source := w.on(t, 0), testmode.Rand(t), rand.NewChaCha8([32]byte{})
	noise := func(n int) []byte {
		p := make([]byte, n)
		_, _ = source.Read(p)
		return p
	}
	for _, unit := range []int{1 << 20, 16 << 20} {
		want := noise(2 * unit)
		f := draft(t, cl, "/f", client.WriteOptions{}, want)
		for step := range 60 {
			off, p := max(rnd.IntN(3)*unit+(rnd.IntN(7)-3)<<rnd.IntN(18), 0), noise(1<<rnd.IntN(21)+rnd.IntN(2))
			switch op := rnd.IntN(8); {
			case step%15 == 14:
				must.OK(t, f.Sync())
				w.holds(t, "/f", want)
				cached, err := cl.Open(t.Context(), "/f")
				must.OK(t, err)
				got := make([]byte, len(want))
				_, err = io.ReadFull(io.NewSectionReader(cached, 0, cached.Size()), got)
				if cached.Close(); err != nil || !bytes.Equal(got, want) {
					t.Fatalf("step %d: the cache has other bytes: %v", step, err)
				}
			case op == 0:
				want = append(want, make([]byte, max(off-len(want), 0))...)[:off]
				must.OK(t, f.Truncate(int64(off)))
			case op < 4:
				n, err := f.ReadAt(p, int64(off))
				if !bytes.Equal(p[:n], want[min(off, len(want)):min(off+len(p), len(want))]) || (err == nil) != (n == len(p)) {
					t.Fatalf("step %d: %d other bytes at %d: %v", step, n, off, err)
				}
			default:
				want = append(want, make([]byte, max(off+len(p)-len(want), 0))...)
				copy(want[off:], p)
				_, err := f.WriteAt(p, int64(off))
				must.OK(t, err)
			}
		}
		must.OK(t, f.Close())
	}
	w.leavesNoUpload(t)
}

func appendSendsTheLastPartAlone(t *testing.T, w *writing) {
	cl, old := w.on(t, 0), bytes.Repeat([]byte("abc"), 11<<20)
	w.bucket.Put(t, "log", old)
	var sent atomic.Int64
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if isPart(r) {
			sent.Add(r.ContentLength)
		}
		return testenv.Fault{}
	})
	must.OK(t, writeWith(t.Context(), cl, "/log", client.WriteOptions{Keep: true}, []byte("more")))
	w.holds(t, "/log", append(old, "more"...))
	if sent.Load() < 1<<20 || sent.Load() > 2<<20 {
		t.Errorf("%d bytes were sent", sent.Load())
	}
}

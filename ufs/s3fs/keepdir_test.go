package s3fs

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

// plantMany writes n files into dir as another program does. The store has then made its
// probes, and its clock stands still.
func (p *proxied) plantMany(t *testing.T, dir string, n int) []ufs.Info {
	t.Helper()
	files := make([]ufs.Info, n)
	for i := range files {
		files[i] = p.plant(t, fmt.Sprintf("%s/%03d", dir, i), "x")
	}
	ufstest.Must(t, p.Remove(t.Context(), p.Create(t, "probed", ""), false))
	now := time.Now()
	p.store.bucket.Now = func() time.Time { return now }
	p.proxy.Reset()
	return files
}

func TestRemovalsShareListings(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	files := p.plantMany(t, "d", 80)
	for _, f := range files[:79] {
		ufstest.Must(t, p.Remove(t.Context(), f, false))
	}
	if c := p.proxy.Snapshot(); c.Delete != 79 || c.List != 3 || c.Requests() != 82 {
		t.Errorf("79 removals took %+v", c)
	}
	ufstest.Must(t, p.Remove(t.Context(), files[79], false))
	p.WantNames(t, "d")
}

func TestDirectoryOutlastsItsEntries(t *testing.T) {
	t.Parallel()
	server := shared.Server(t, testenv.S3Server)
	t.Run("removed at once", func(t *testing.T) {
		p := newProxied(t, server, nil)
		files := p.plantMany(t, "d", 12)
		// No DELETE arrives before each removal has decided about the marker.
		arrived, hold := make(chan struct{}, len(files)), make(chan struct{})
		p.proxy.Inject(func(r *http.Request, op string) (f testenv.Fault) {
			if op == testenv.OpDelete && strings.Contains(r.URL.Path, "/d/") {
				arrived <- struct{}{}
				f.Hold = hold
			}
			return f
		})
		all, ctx := errgroup.WithContext(t.Context())
		for _, f := range files {
			all.Go(func() error { return p.Remove(ctx, f, false) })
			select {
			case <-arrived:
			case <-ctx.Done():
			}
		}
		close(hold)
		ufstest.Must(t, all.Wait())
		p.WantNames(t, "d")
	})
	t.Run("one pruned", func(t *testing.T) {
		p := newProxied(t, server, nil)
		below, files := p.plant(t, "d/sub/f", "x"), p.plantMany(t, "d", 2)
		ufstest.Must(t, p.Remove(t.Context(), files[0], false))
		ufstest.Must(t, p.Remove(t.Context(), below, true))
		ufstest.Must(t, p.Remove(t.Context(), files[1], false))
		p.WantNames(t, "d")
	})
	t.Run("one removed by another program", func(t *testing.T) {
		p := newProxied(t, server, nil)
		files := p.plantMany(t, "d", 3)
		ufstest.Must(t, p.Remove(t.Context(), files[0], false))
		p.bucket.Delete(t, p.store.bucket.Key(files[1].Path))
		later := p.store.bucket.Now().Add(objstore.KeptDirTTL)
		p.store.bucket.Now = func() time.Time { return later }
		ufstest.Must(t, p.Remove(t.Context(), files[2], false))
		p.WantNames(t, "d")
	})
	t.Run("made anew", func(t *testing.T) {
		p := newProxied(t, server, nil)
		ufstest.Must(t, p.Remove(t.Context(), p.plantMany(t, "d", 1)[0], false))
		ufstest.Must(t, p.Remove(t.Context(), ufs.Info{Path: "d", Type: ufs.Dir}, false))
		ufstest.Must(t, p.Remove(t.Context(), p.plant(t, "d/f", "x"), false))
		p.WantNames(t, "d")
	})
}

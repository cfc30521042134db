package cluster

import (
	"flag"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

var objects = flag.Int("objects", 3000, "size of the bucket of TestScale, a multiple of 200")

// TestScale loads a bucket, as a directory and by a list. In the middle the leader is
// killed and loses its disk. The sums are exact, and each object that S3 refuses is named
// once.
func TestScale(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	keys := testenv.NumberedKeys{Prefix: "d/", N: *objects, Size: 8}
	var list, refused []string
	for i := range keys.N {
		if list = append(list, "/"+keys.Key(i)); i%100 == 7 {
			refused = append(refused, list[i])
		}
	}
	for name, paths := range map[string][]string{"directory": {"/d"}, "list": list} {
		t.Run(name, func(t *testing.T) {
			s3, last := testenv.NewMemoryS3(), make(chan struct{})
			s3.SetBucket("bucket", keys)
			var mended atomic.Bool
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				key, object := strings.CutPrefix(r.URL.Path, "/bucket/")
				get := object && r.Method == http.MethodGet
				if get && key == keys.Key(keys.N-1) { // the job cannot end before the kill
					select {
					case <-last:
					case <-r.Context().Done():
					}
				}
				if get && strings.HasSuffix(key, "07") && !mended.Load() {
					w.WriteHeader(http.StatusForbidden)
					return
				}
				s3.ServeHTTP(w, r)
			}))
			t.Cleanup(server.Close)
			c := start(t, 3, 2, func(cfg *Config) { cfg.Cache = "8GiB" })
			c.run(t, "ufs", "add", "/", "s3://bucket", "--ufs-opt", "endpoint="+server.URL, "--ufs-opt", "region=us-east-1", "--ufs-opt", "anonymous=true")
			c.awaitServing(t)
			cl, err := c.Client(t.Context(), nil)
			must.OK(t, err)
			defer cl.Close()

			began := time.Now()
			id, err := cl.SubmitLoad(t.Context(), paths)
			must.OK(t, err)
			t.Logf("submitted in %v", time.Since(began))
			var leader *Process
			for j, err := range cl.WatchJob(t.Context(), id) {
				must.OK(t, err)
				if leader == nil && int(j.Files.Failed) >= len(refused)/2 {
					leader = c.leader(t)
					resident, _ := leader.Metric(t.Context(), "process_resident_memory_bytes")
					t.Logf("the leader has %.0f MiB, and is killed at %+v", resident/(1<<20), j.Files)
					leader.Kill()
					must.OK(t, leader.Wipe())
					close(last)
				}
			}
			j, failed := await(t, cl, id, nil)
			t.Logf("%+v after %v", j.Files, time.Since(began))
			good, f, b := int64(keys.N-len(refused)), j.Files, j.Bytes
			if f.Listed != int64(keys.N) || f.Loaded+f.AlreadyCached != good || f.Failed != f.Listed-good ||
				b.Listed != f.Listed*keys.Size || b.Loaded+b.AlreadyCached != good*keys.Size || b.Failed != f.Failed*keys.Size {
				t.Errorf("files %+v, bytes %+v: %s", f, b, j.Error)
			}
			if slices.Sort(failed); !slices.Equal(failed, refused) {
				t.Errorf("%d names, want the %d that were refused", len(failed), len(refused))
			}

			c.run(t, "masters", "remove", leader.Name) // the first long list needs the word of every master
			mended.Store(true)
			id, err = cl.RetryJob(t.Context(), id)
			must.OK(t, err)
			if j, _ = await(t, cl, id, nil); j.Files != (client.JobSums{Listed: f.Failed, Loaded: f.Failed}) {
				t.Errorf("tried again: %+v: %s", j.Files, j.Error)
			}
		})
	}
}

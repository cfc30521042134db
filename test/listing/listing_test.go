package listing

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/cachemaster"
	"millrace/client"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
	"millrace/ufs/s3fs"
)

// start runs a master with the bucket bound at /b, and returns a client of it.
func start(t *testing.T, s3 *testenv.MemoryS3, options map[string]string) *client.Client {
	t.Helper()
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	deps := cachemaster.Deps{UFS: ufs.Registry{"s3": s3fs.Open}, GRPC: listen(t), Raft: listen(t), DataDir: t.TempDir(), Version: "test"}
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	address := deps.GRPC.Addr().String()
	m, err := cachemaster.New(testmode.WithTimers("master", cachemaster.DefaultConfig()), deps, log, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background()) //nolint:usetesting // it ends after the client
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	cfg := testmode.WithTimers("client", client.DefaultConfig())
	cfg.Masters = []string{address}
	c, err := client.Dial(t.Context(), cfg, log, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	all := map[string]string{"endpoint": s3.Endpoint, "region": "us-east-1", "anonymous": "true"}
	maps.Copy(all, options)
	if _, err := c.AddUFS(t.Context(), "/b", "s3://bucket", all); err != nil {
		t.Fatal(err)
	}
	return c
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// paths collects a list, directories with a slash at the end.
func paths(t *testing.T, c *client.Client, dir string, o client.ListOptions) []string {
	t.Helper()
	got := []string{}
	for e, err := range c.List(t.Context(), dir, o) {
		if err != nil {
			t.Fatalf("List(%q, %+v): %v", dir, o, err)
		}
		p := e.Path
		if e.Dir {
			p += "/"
		}
		got = append(got, p)
	}
	return got
}

// TestMillionNames reads the first pages of a directory of 1,000,000 names.
func TestMillionNames(t *testing.T) {
	const names, page = 1_000_000, 1000
	s3 := testenv.StartMemoryS3(t)
	s3.SetBucket("bucket", testenv.NumberedKeys{Prefix: "d/", N: names, Size: 5})
	for _, recursive := range []bool{false, true} {
		c := start(t, s3, nil)
		keys := testenv.NumberedKeys{Prefix: "/b/d/", N: names}
		o := client.ListOptions{Recursive: recursive, Limit: page}
		for n := range 5 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			lists, began := s3.Lists(), time.Now()
			got := paths(t, c, "/b/d", o)
			took := time.Since(began)
			runtime.ReadMemStats(&after)
			asked := s3.Lists() - lists
			t.Logf("recursive %v, page %d: %v, %d LISTs, %d KiB allocated", recursive, n, took, asked, (after.TotalAlloc-before.TotalAlloc)>>10)
			if len(got) != page || got[0] != keys.Key(n*page) || got[page-1] != keys.Key(n*page+page-1) {
				t.Fatalf("page %d has %d names, from %q", n, len(got), got[:min(1, len(got))])
			}
			if asked != 1 {
				t.Errorf("page %d took %d LISTs", n, asked)
			}
			if grown := after.TotalAlloc - before.TotalAlloc; grown > 32<<20 {
				t.Errorf("page %d took %d MiB", n, grown>>20)
			}
			o.After = got[page-1]
		}
	}
}

// TestPages puts pages of every length together and compares them with the whole, with
// an under-store in the middle of another.
func TestPages(t *testing.T) {
	s3 := testenv.StartMemoryS3(t)
	keys := []string{"d/", "d/a", "d/a-b", "d/a/1", "d/a0", "d/b!", "d/b/1", "d/b/2", "d/m", "d/m-", "d/m/hidden", "d/m0", "d/ü", "d/ü/1", "d/日本/1", "d2"}
	s3.SetBucket("bucket", testenv.NewKeys(keys...))
	for _, freshness := range []string{"ttl", "always"} {
		c := start(t, s3, map[string]string{"freshness": freshness})
		if _, err := c.AddUFS(t.Context(), "/b/d/m", "s3://bucket/d/b", map[string]string{"endpoint": s3.Endpoint, "region": "us-east-1", "anonymous": "true"}); err != nil {
			t.Fatal(err)
		}
		for _, tc := range []struct {
			o    client.ListOptions
			want []string
		}{
			{client.ListOptions{}, []string{"/b/d/a", "/b/d/a-b", "/b/d/a0", "/b/d/b!", "/b/d/b/", "/b/d/m-", "/b/d/m/", "/b/d/m0", "/b/d/ü", "/b/d/日本/"}},
			{client.ListOptions{Prefix: "a"}, []string{"/b/d/a", "/b/d/a-b", "/b/d/a0"}},
			{client.ListOptions{Prefix: "m"}, []string{"/b/d/m-", "/b/d/m/", "/b/d/m0"}},
			{client.ListOptions{Prefix: "none"}, []string{}},
			{client.ListOptions{Recursive: true, Prefix: "m"}, []string{"/b/d/m-", "/b/d/m/1", "/b/d/m/2", "/b/d/m0"}},
			{client.ListOptions{Recursive: true, Prefix: "b"}, []string{"/b/d/b!", "/b/d/b/1", "/b/d/b/2"}},
		} {
			for limit := 1; limit <= len(tc.want)+1; limit++ {
				o, got := tc.o, []string{}
				for o.Limit = limit; ; o.After = got[len(got)-1] {
					part := paths(t, c, "/b/d", o)
					got = append(got, part...)
					if len(part) < limit {
						break
					}
				}
				if diff := cmp.Diff(tc.want, got); diff != "" {
					t.Errorf("%s, pages of %d, %+v: %s", freshness, limit, tc.o, diff)
				}
			}
			tc.o.Ordered = true
			if diff := cmp.Diff(tc.want, paths(t, c, "/b/d", tc.o)); diff != "" {
				t.Errorf("%s, in one piece, %+v: %s", freshness, tc.o, diff)
			}
		}
		if got := strings.Join(paths(t, c, "/b/d", client.ListOptions{After: "/b/d/b/1"}), " "); !strings.HasPrefix(got, "/b/d/b/ /b/d/m- ") {
			t.Errorf("after a name within a directory: %s", got)
		}
	}
}

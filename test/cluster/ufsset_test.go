package cluster

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// TestOptionsChangeUnderReaders moves a bucket to another endpoint and other keys
// while it is read: no reader fails, what was cached is not fetched again, and
// nobody asks the old endpoint any more.
func TestOptionsChangeUnderReaders(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	s3 := testenv.StartS3(t)
	bucket := s3.Bucket(t, "data")
	const size = 700 << 10
	warm, cold := map[string]int64{}, map[string]int64{}
	for i := range 16 {
		name := fmt.Sprintf("f%02d.bin", i)
		bucket.Put(t, name, content(name, size))
		if i%2 == 0 {
			warm["/"+name] = size
		} else {
			cold["/"+name] = size
		}
	}
	was, is := testenv.Proxy(t, s3.Endpoint), testenv.Proxy(t, s3.Endpoint)
	options := s3.Options(t)
	keys, err := os.ReadFile(options["credentials_file"])
	must.OK(t, err)
	moved := filepath.Join(t.TempDir(), "keys")
	must.OK(t, os.WriteFile(moved, keys, 0o600))

	c := start(t, 3, 2, noHedges)
	c.addUFS(t, "/", bucket.URI(""), options, "endpoint="+was.Endpoint)
	cl, err := c.Client(t.Context(), func(cfg *client.Config) { cfg.ShortCircuit = false })
	must.OK(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	for name := range warm {
		must.OK(t, readWhole(t.Context(), cl, name, size))
	}

	var readers sync.WaitGroup
	ctx, quit := context.WithCancel(t.Context())
	t.Cleanup(func() { quit(); readers.Wait() })
	for range 3 {
		readers.Go(func() {
			for ctx.Err() == nil {
				for name := range warm {
					if err := readWhole(ctx, cl, name, size); err != nil && ctx.Err() == nil {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	if _, err := c.Run(t.Context(), "ufs", "set", "/", "endpoint=http://127.0.0.1:1"); err == nil {
		t.Error("an endpoint where nobody answers was taken")
	}
	c.run(t, "ufs", "set", "/", "endpoint="+is.Endpoint, "credentials_file="+moved)
	must.OK(t, os.Remove(options["credentials_file"]))
	was.Reset()
	for name := range cold {
		must.OK(t, readWhole(t.Context(), cl, name, size))
	}
	quit()
	readers.Wait()
	if n := was.Snapshot().Requests(); n != 0 {
		t.Errorf("the old endpoint was asked %d times after the change", n)
	}
	for _, r := range is.Requests() {
		if name := strings.TrimPrefix(r.Path, "/"+bucket.Name); r.Method == http.MethodGet && warm[name] > 0 && r.Bytes > 1 { // a byte is a look whether it serves
			t.Errorf("%s was cached, and came from the new endpoint again: %+v", name, r)
		}
	}
	if got, want := is.Snapshot().GetBytes, int64(len(cold))*size; got < want {
		t.Errorf("%d bytes came from the new endpoint, want at least %d: those that were not cached", got, want)
	}
}

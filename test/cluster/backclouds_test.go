package cluster

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

func TestWriteBackToClouds(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	for cloud, start := range map[string]func(testing.TB) *testenv.Cloud{"Azure": testenv.StartAzurite, "GCS": testenv.StartFakeGCS} {
		t.Run(cloud, func(t *testing.T) {
			t.Parallel()
			c := start(t)
			u := overCloud(t, c)
			t.Run("throttled", func(t *testing.T) { u.uploadThrottled(t, c) })
			t.Run("killed", func(t *testing.T) { u.killInUploads(t, c) })
			t.Run("conflict", func(t *testing.T) { u.meetAnotherWriter(t, c) })
		})
	}
}

func (u *uploading) uploadThrottled(t *testing.T, c *testenv.Cloud) {
	var requests atomic.Int64
	c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if requests.Add(1)%3 == 0 {
			w.WriteHeader(http.StatusTooManyRequests)
		} else {
			server.ServeHTTP(w, r)
		}
	})
	defer c.Intercept(nil)
	files := map[string][]byte{"throttled/small": []byte("small"), "throttled/large": content("throttled", inParts)}
	for key, data := range files {
		u.write(t, key, client.WriteOptions{}, data)
	}
	u.arrives(t, files)
}

// killInUploads kills the worker after each request of an upload in turn, before it has the answer. It must not
// take its own object for a conflict.
func (u *uploading) killInUploads(t *testing.T, c *testenv.Cloud) {
	defer c.Intercept(nil)
	worker := u.Workers()[0]
	for _, size := range []int64{100, inParts} {
		for fatal := int64(1); ; fatal++ {
			var changes atomic.Int64
			key, written := fmt.Sprint("killed/", size, "-", fatal), make(chan struct{})
			c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
				if r.Method != http.MethodPut && r.Method != http.MethodPost || changes.Add(1) != fatal {
					server.ServeHTTP(w, r)
					return
				}
				server.ServeHTTP(httptest.NewRecorder(), r)
				select {
				case <-written:
					worker.Kill()
				case <-r.Context().Done():
				}
			})
			u.write(t, key, client.WriteOptions{}, content(key, size))
			close(written)
			flushed := make(chan error, 1)
			go func() { flushed <- u.cl.Flush(bounded(t), "/back", client.FlushOptions{}) }()
			must.Eventually(t, "the worker is killed, or done", func() bool { return !worker.Running() || len(flushed) > 0 })
			if worker.Running() {
				must.OK(t, <-flushed)
				break
			}
			launch(t, worker)
			must.OK(t, <-flushed)
			u.arrives(t, map[string][]byte{key: content(key, size)})
		}
	}
}

// meetAnotherWriter has somebody else store an object just before the upload does.
func (u *uploading) meetAnotherWriter(t *testing.T, c *testenv.Cloud) {
	var came atomic.Bool
	c.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if (r.Method == http.MethodPut || r.Method == http.MethodPost) && !came.Swap(true) {
			if err := c.Emulator.Put(r.Context(), "contested", strings.NewReader("theirs"), 6); err != nil {
				t.Error(err)
			}
		}
		server.ServeHTTP(w, r)
	})
	u.write(t, "contested", client.WriteOptions{}, []byte("ours"))
	if err := u.cl.Flush(bounded(t), "/back", client.FlushOptions{}); err == nil || !strings.Contains(err.Error(), "contested") {
		t.Errorf("a flush with a conflict: %v", err)
	}
	if got := u.get(t, "contested"); string(got) != "theirs" {
		t.Errorf("the other writer's object has become %q", got)
	}
}

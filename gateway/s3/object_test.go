package s3

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/errs"
)

func TestGetObject(t *testing.T) {
	for name, lends := range map[string]bool{"copied": false, "lent": true} {
		t.Run(name, func(t *testing.T) {
			c := newFakeCluster(t)
			c.lends = lends
			data := string(pattern(3<<20 + 5))
			c.put("/m/a/b c+d%.bin", []byte(data))
			url := serve(t, c, nil) + "/b/a/b%20c+d%25.bin"
			got := ask(t, http.MethodGet, url)
			if got.status != http.StatusOK || got.body != data || got.err != nil {
				t.Fatalf("status %d, %d bytes, %v", got.status, len(got.body), got.err)
			}
			got = ask(t, http.MethodGet, url, "Range: bytes=100-1200000")
			if got.status != http.StatusPartialContent || got.body != data[100:1200001] || got.header.Get("Content-Range") != "bytes 100-1200000/3145733" {
				t.Fatalf("status %d, %d bytes, %v", got.status, len(got.body), got.header)
			}
		})
	}
}

// TestAnswers has what requests for one object of ten bytes get.
func TestAnswers(t *testing.T) {
	c := newFakeCluster(t)
	e := c.put("/m/o", []byte("0123456789")).entry
	c.put("/m/empty", nil)
	base := serve(t, c, nil) + "/b/"
	tag := `"` + e.Tag + `"`
	const modified, before, later = "Fri, 02 Jan 2026 03:04:05 GMT", "Fri, 02 Jan 2026 03:04:04 GMT", "Fri, 02 Jan 2026 03:04:06 GMT"
	for _, tc := range []struct {
		key     string
		headers []string
		status  int
		body    string // or the code of an error
	}{
		{"o", nil, 200, "0123456789"},
		{"o", []string{"Range: bytes=2-4"}, 206, "234"},
		{"o", []string{"Range: bytes=2-"}, 206, "23456789"},
		{"o", []string{"Range: bytes=-3"}, 206, "789"},
		{"o", []string{"Range: bytes=-30"}, 206, "0123456789"},
		{"o", []string{"Range: bytes=8-99999999999999999999999"}, 206, "89"},
		{"o", []string{"Range: bytes=10-"}, 416, "InvalidRange"},
		{"o", []string{"Range: bytes=-0"}, 416, "InvalidRange"},
		{"o", []string{"Range: bytes=4-2"}, 200, "0123456789"},
		{"o", []string{"Range: bytes=0-1,3-4"}, 200, "0123456789"},
		{"o", []string{"Range: bytes=+1-2"}, 200, "0123456789"},
		{"o", []string{"Range: lines=0-1"}, 200, "0123456789"},
		{"empty", nil, 200, ""},
		{"empty", []string{"Range: bytes=0-"}, 416, "InvalidRange"},
		{"empty", []string{"Range: bytes=-1"}, 200, ""},

		{"o", []string{"If-Match: " + tag}, 200, "0123456789"},
		{"o", []string{"If-Match: " + e.Tag}, 200, "0123456789"},
		{"o", []string{`If-Match: "x", ` + tag}, 200, "0123456789"},
		{"o", []string{"If-Match: *"}, 200, "0123456789"},
		{"o", []string{`If-Match: "x"`}, 412, "PreconditionFailed"},
		{"o", []string{"If-Match: " + tag, "If-Unmodified-Since: " + before}, 200, "0123456789"},
		{"o", []string{"If-Unmodified-Since: " + before}, 412, "PreconditionFailed"},
		{"o", []string{"If-Unmodified-Since: " + modified}, 200, "0123456789"},
		{"o", []string{"If-None-Match: " + tag}, 304, ""},
		{"o", []string{`If-None-Match: "x"`, "If-Modified-Since: " + later}, 200, "0123456789"},
		{"o", []string{"If-Modified-Since: " + modified}, 304, ""},
		{"o", []string{"If-Modified-Since: " + before}, 200, "0123456789"},
		{"o", []string{"If-Modified-Since: yesterday"}, 200, "0123456789"},
		{"o", []string{"Range: bytes=0-0", "If-Range: " + tag}, 206, "0"},
		{"o", []string{"Range: bytes=0-0", "If-Range: " + modified}, 206, "0"},
		{"o", []string{"Range: bytes=0-0", `If-Range: "x"`}, 200, "0123456789"},
		{"o", []string{"Range: bytes=0-0", "If-Range: " + before}, 200, "0123456789"},

		{"o?partNumber=1", nil, 206, "0123456789"},
		{"o?partNumber=2", nil, 416, "InvalidPartNumber"},
		{"o?partNumber=x", nil, 400, codeInvalidArg},
		{"o?versionId=1", nil, 501, codeNotImplemented},
		{"o?x-id=GetObject", nil, 200, "0123456789"},
		{"o?acl", nil, 501, codeNotImplemented},
		{"missing", nil, 404, codeNoSuchKey},
		{"o/", nil, 404, codeNoSuchKey},
		{"a//b", nil, 403, codeAccessDenied},
		{"a/../o", nil, 403, codeAccessDenied},
		{"o%00", nil, 403, codeAccessDenied},
	} {
		t.Run(tc.key+" "+strings.Join(tc.headers, " "), func(t *testing.T) {
			got := ask(t, http.MethodGet, base+tc.key, tc.headers...)
			body := got.body
			if got.status >= 400 {
				body = got.code()
			}
			if got.status != tc.status || body != tc.body {
				t.Errorf("got %d %q, want %d %q", got.status, body, tc.status, tc.body)
			}
			if known := got.status < 400; known != (got.header.Get("ETag") != "") || known != (got.header.Get("Last-Modified") != "") {
				t.Errorf("headers: %v", got.header)
			}
			head := ask(t, http.MethodHead, base+tc.key, tc.headers...)
			if head.status != got.status || head.header.Get("Content-Length") != got.header.Get("Content-Length") || head.body != "" {
				t.Errorf("HEAD gets %d %v, GET %d %v", head.status, head.header, got.status, got.header)
			}
		})
	}
	got := ask(t, http.MethodGet, base+"o?response-content-type=text%2Fplain&response-content-disposition=a%0Ab&response-etag=x")
	if h := got.header; h.Get("Content-Type") != "text/plain" || h.Get("Content-Disposition") != "a?b" || h.Get("ETag") != tag {
		t.Errorf("headers: %v", h)
	}
}

// TestReplacedObject: an object that changes between its opening and its first bytes is opened
// again; after the first bytes the connection is cut.
func TestReplacedObject(t *testing.T) {
	c := newFakeCluster(t)
	f := c.put("/m/o", pattern(3<<20))
	f.fail = errs.Stale
	c.onOpen = func(string) {
		if c.opened == 1 {
			c.put("/m/o", []byte("new"))
		}
	}
	base := serve(t, c, nil)
	if got := ask(t, http.MethodGet, base+"/b/o"); got.status != http.StatusOK || got.body != "new" || c.opened != 2 {
		t.Errorf("got %d %q after %d opens", got.status, got.body, c.opened)
	}
	f = c.put("/m/late", pattern(3<<20))
	f.fail, f.failAt = errs.Stale, 2<<20
	if got := ask(t, http.MethodGet, base+"/b/late"); got.status != http.StatusOK || got.err == nil || len(got.body) > 2<<20 {
		t.Errorf("got %d, %d bytes, %v", got.status, len(got.body), got.err)
	}
}

// TestLentFileFails: what a local file lacks comes by way of a worker.
func TestLentFileFails(t *testing.T) {
	c := newFakeCluster(t)
	c.lends = true
	data := pattern(2<<20 + 77)
	for _, short := range []int64{1, 300, 1 << 20, 2<<20 + 77} {
		c.put("/m/o", data).short = short
		if got := ask(t, http.MethodGet, serve(t, c, nil)+"/b/o"); got.body != string(data) || got.err != nil {
			t.Errorf("%d bytes are missing: got %d bytes, %v", short, len(got.body), got.err)
		}
	}
}

// TestUnfilledRead: what a read did not fill is never sent, whatever its error wraps.
func TestUnfilledRead(t *testing.T) {
	cut := errs.E(errs.Unavailable, "read", "", fmt.Errorf("the connection ended: %w", io.EOF))
	for name, lends := range map[string]bool{"copied": false, "lent": true} {
		t.Run(name, func(t *testing.T) {
			c := newFakeCluster(t)
			c.lends = lends
			data := pattern(2<<20 + 77)
			c.put("/m/other", data)               // its bytes are in the buffers that are used again
			c.put("/m/o", data[:1000]).fail = cut // too short to be lent
			late := c.put("/m/late", data)
			late.fail, late.failAt, late.short = cut, 1<<20, 1<<20+77
			short := c.put("/m/short", data[:1<<20+5]) // the store has less than it said
			short.entry.Size = 1<<20 + 50
			base := serve(t, c, nil) + "/b/"
			ask(t, http.MethodGet, base+"other")
			if got := ask(t, http.MethodGet, base+"o"); got.code() != codeUnavailable {
				t.Errorf("nothing could be read: %d, %d bytes, %v", got.status, len(got.body), got.err)
			}
			for _, key := range []string{"late", "short"} {
				got := ask(t, http.MethodGet, base+key)
				if got.err == nil || !strings.HasPrefix(string(data), got.body) {
					t.Errorf("%s: %d, %d bytes, %v", key, got.status, len(got.body), got.err)
				}
			}
		})
	}
}

// TestUnreadBodies: clients that do not read what they asked for keep no others from
// looking at objects and listing them.
func TestUnreadBodies(t *testing.T) {
	c := newFakeCluster(t)
	c.put("/m/o", make([]byte, 64<<20))
	opened := make(chan struct{}, 100)
	c.onOpen = func(string) { opened <- struct{}{} }
	base := serve(t, c, func(cfg *Config) { cfg.MaxRequests = 4 })
	for i := range 4 {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		if _, err := io.WriteString(conn, "GET /b/o HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if i < 3 {
			<-opened
		}
	}
	began := time.Now()
	for _, method := range []string{http.MethodHead, http.MethodGet} {
		target := map[string]string{http.MethodHead: "/b/o", http.MethodGet: "/b?list-type=2"}[method]
		if got := ask(t, method, base+target); got.status != http.StatusOK {
			t.Errorf("%s %s: %d after %v", method, target, got.status, time.Since(began))
		}
	}
}

func TestErrorKinds(t *testing.T) {
	c := newFakeCluster(t)
	c.put("/m/o", nil)
	base := serve(t, c, nil)
	for kind, want := range map[errs.Kind]string{
		errs.NotFound: codeNoSuchKey, errs.IsDir: codeNoSuchKey, errs.NotDir: codeNoSuchKey, errs.Permission: codeAccessDenied,
		errs.Invalid: codeInvalidArg, errs.Throttled: "SlowDown", errs.Unavailable: codeUnavailable, errs.Timeout: codeUnavailable,
		errs.Corrupt: "InternalError", errs.Unsupported: codeNotImplemented,
	} {
		c.failure = kind
		if got := ask(t, http.MethodGet, base+"/b/o"); got.code() != want || got.header.Get("X-Amz-Request-Id") == "" {
			t.Errorf("%v is %d %s, want %s", kind, got.status, got.body, want)
		}
	}
}

// TestBuckets: which file a key is, and what is said of those that are bound nowhere.
func TestBuckets(t *testing.T) {
	c := newFakeCluster(t)
	c.mounts = []client.UFSMount{
		{ID: 1, Path: "/a", URI: "s3://b/p/q"},
		{ID: 2, Path: "/a/sub", URI: "s3://other"},
		{ID: 3, Path: "/h", URI: "hdfs://n:1/x"},
		{ID: 4, Path: "/t1", URI: "s3://twice", Options: map[string]string{"endpoint": "http://one"}},
		{ID: 5, Path: "/t2", URI: "s3://twice", Options: map[string]string{"endpoint": "http://two"}},
	}
	for p, id := range map[string]uint64{"/a/k": 1, "/a/sub/k": 2, "/h/k": 3, "/t1/k": 4, "/t2/k": 5} {
		c.put(p, []byte(p)).entry.MountID = id
	}
	base := serve(t, c, func(cfg *Config) { cfg.Buckets = []string{"lake=/h", "second=/t2", "all=/"} })
	for key, want := range map[string]string{
		"/b/p/q/k": "/a/k", "/other/k": "/a/sub/k", "/lake/k": "/h/k", "/second/k": "/t2/k", "/all/a/sub/k": "/a/sub/k",
		"/b/p/q": codeNoSuchKey, "/b/p/q/x": codeNoSuchKey,
		"/b/p/q/sub/k": codeAccessDenied, "/b/p/x": codeAccessDenied, "/b/k": codeAccessDenied,
		"/twice/k": codeAccessDenied, "/nothing/k": codeAccessDenied,
	} {
		got := ask(t, http.MethodGet, base+key)
		if is := got.body; got.status == http.StatusOK && is != want || got.status != http.StatusOK && got.code() != want {
			t.Errorf("%s is %d %s, want %s", key, got.status, is, want)
		}
	}
	got := ask(t, http.MethodGet, base+"/")
	for _, name := range []string{"b", "other", "lake", "second", "all", "twice"} {
		if !strings.Contains(got.body, "<Name>"+name+"</Name>") {
			t.Errorf("%s is in no list of buckets: %s", name, got.body)
		}
	}
	// Another under-store is bound in the place of one.
	c.mu.Lock()
	c.mounts[0] = client.UFSMount{ID: 9, Path: "/a", URI: "s3://new"}
	c.mu.Unlock()
	c.put("/a/k", []byte("new")).entry.MountID = 9
	for range 100 {
		got = ask(t, http.MethodGet, base+"/b/p/q/k")
		if got.status == http.StatusOK {
			t.Fatalf("the key of one bucket is read from another: %q", got.body)
		}
		if got.status == http.StatusForbidden {
			return
		}
	}
}

package testenv

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

// Cloud is a bucket of Azure or Google Cloud Storage in an emulator, behind a proxy that adds what the
// emulator lacks of the service's documented behavior.
type Cloud struct {
	// Options reach it, and Env has the variables that they name.
	Options map[string]string
	Env     []string
	// Emulator is nil for a real bucket.
	Emulator *Emulator

	bucket    string // its URI
	intercept atomic.Pointer[Interceptor]
}

// Interceptor answers a request, or has the server do so.
type Interceptor func(w http.ResponseWriter, r *http.Request, server http.Handler)

// Intercept has f see all requests from now on. Nil ends that.
func (c *Cloud) Intercept(f Interceptor) { c.intercept.Store(&f) }

// NewURI returns that of a prefix which has no objects.
func (c *Cloud) NewURI() string { return c.bucket + "/pre fix/ü" + rand.Text()[:8] }

// RealCloud returns the bucket whose URI a variable has, or nil if that is not set. Its credentials
// come from the environment. It has no proxy.
func RealCloud(variable string) *Cloud {
	if uri := os.Getenv(variable); uri != "" {
		return &Cloud{bucket: strings.TrimRight(uri, "/")}
	}
	return nil
}

// startCloud runs an emulator and its proxy until the test ends.
func startCloud(tb testing.TB, tool string, launch func(ctx context.Context, dir string) (*Emulator, error)) *Cloud {
	tb.Helper()
	Tool(tb, tool)
	e, err := launch(tb.Context(), tb.TempDir())
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := e.Stop(); err != nil {
			tb.Error(err)
		}
	})
	server := e.amend(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: strings.TrimPrefix(e.URL, "http://")})
		},
		Transport: e.client.Transport, ErrorHandler: badGateway,
	})
	c := &Cloud{Env: e.Env, Emulator: e, bucket: e.URI}
	c.Intercept(nil)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := *c.intercept.Load(); f != nil {
			f(w, r, server)
		} else {
			server.ServeHTTP(w, r)
		}
	}))
	tb.Cleanup(proxy.Close)
	c.Options = e.Options(proxy.URL)
	return c
}

// ask has a handler answer a request of the proxy's own.
func ask(ctx context.Context, h http.Handler, method, target string, header http.Header, body string) *httptest.ResponseRecorder {
	answer, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	if header != nil {
		r.Header = header
	}
	h.ServeHTTP(answer, r)
	return answer
}

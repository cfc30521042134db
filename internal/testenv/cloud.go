package testenv

import (
	"context"
	"crypto/rand"
	"net"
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
	// Emulator is the endpoint without the proxy.
	Emulator string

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

// startEmulator runs a program until the test ends, and returns a handler that passes requests on to it.
func startEmulator(tb testing.TB, program string, args func(host, port string) []string, env ...string) (address string, _ http.Handler) {
	tb.Helper()
	ports, err := freePorts(tb.Context(), 1)
	if err != nil {
		tb.Fatal(err)
	}
	address = loopback(ports[0])
	host, port, _ := net.SplitHostPort(address)
	p, err := startProcess(context.WithoutCancel(tb.Context()), program, args(host, port), append(env, "HOME="+tb.TempDir(), "PATH="+os.Getenv("PATH")))
	if err != nil {
		tb.Fatal(err)
	}
	p.grace = 0
	transport := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64}
	tb.Cleanup(func() {
		transport.CloseIdleConnections()
		if err := p.end(); err != nil {
			tb.Error(err)
		}
	})
	ctx, cancel := context.WithTimeout(tb.Context(), 2*startLimit)
	defer cancel()
	if err := p.until(ctx, "listening", func(ctx context.Context) (bool, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		return err == nil && conn.Close() == nil, nil
	}); err != nil {
		tb.Fatal(err)
	}
	return address, &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: address}) },
		Transport: transport, ErrorHandler: badGateway,
	}
}

// serve starts the proxy, and returns its URL.
func (c *Cloud) serve(tb testing.TB, server http.Handler) string {
	tb.Helper()
	c.Intercept(nil)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := *c.intercept.Load(); f != nil {
			f(w, r, server)
		} else {
			server.ServeHTTP(w, r)
		}
	}))
	tb.Cleanup(proxy.Close)
	return proxy.URL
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

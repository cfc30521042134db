package objhttp

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/progress"
	"millrace/ufs"
)

// Bounds of one HTTP attempt.
const (
	dialTimeout   = 5 * time.Second
	TLSTimeout    = 10 * time.Second
	HeaderTimeout = 30 * time.Second // from the request's end to the answer's head
	CopyTimeout   = 10 * time.Minute // the same for a copy, and for the completion of an upload
	idleTimeout   = 90 * time.Second // how long an unused connection is kept
)

// The default and the limit of the option connections.
const (
	DefaultConnections = 512
	MaxConnections     = 1 << 16
)

// Tune sets what bulk reads need: one HTTP/1.1 connection per request
// under way, kept for the next, and no compression in between.
func Tune(tr *http.Transport, connections int) {
	dialer := &net.Dialer{Timeout: dialTimeout, KeepAliveConfig: keepAlive(), Control: setUserTimeout}
	tr.DialContext = dialer.DialContext
	tr.Proxy = http.ProxyFromEnvironment
	tr.TLSHandshakeTimeout = TLSTimeout
	tr.ResponseHeaderTimeout = HeaderTimeout
	tr.IdleConnTimeout = idleTimeout
	tr.MaxIdleConns = 0 // the bound per host is enough: there is one host
	tr.MaxIdleConnsPerHost = connections
	tr.DisableKeepAlives = false
	tr.DisableCompression = true
	// HTTP/2 would put all reads on one connection and one window.
	tr.ForceAttemptHTTP2 = false
	tr.Protocols = new(http.Protocols)
	tr.Protocols.SetHTTP1(true)
	if tr.TLSClientConfig == nil {
		tr.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
}

// DeadPeerTimeout is how long a connection lasts whose peer acknowledges neither data nor
// keep-alive probes, as in a network partition. A request on it then fails before
// HeaderTimeout.
const DeadPeerTimeout = 13 * time.Second

func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 4}
}

// setUserTimeout applies DeadPeerTimeout during retransmissions too, when the kernel sends no
// probes (tcp(7), TCP_USER_TIMEOUT).
func setUserTimeout(_, _ string, c syscall.RawConn) error {
	var err error
	if e := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(DeadPeerTimeout/time.Millisecond))
	}); e != nil {
		return e
	}
	return os.NewSyscallError("setsockopt", err)
}

// KeepRedirects hands a redirect to the caller as it is: a signature is for one host.
func KeepRedirects(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Observed tells an observer of every attempt.
type Observed struct {
	Next     http.RoundTripper
	Observer ufs.Observer
	// Operation returns what the observer is told of a request: ufs.OpGet or one of its like.
	Operation func(*http.Request) string
}

// StallTimeout is how long a body may bring no byte while a reader waits.
const StallTimeout = 30 * time.Second

// ErrStalled is why a request was canceled by its own reader.
var ErrStalled = errors.New("the server sends nothing more")

// StallGuard cuts off answers that begin and then stop: neither the transport
// nor the SDK has a bound on that.
type StallGuard struct {
	Next  http.RoundTripper
	Limit time.Duration
}

// RoundTrip does one attempt.
func (g *StallGuard) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	req = req.WithContext(ctx)
	if _, ok := req.Body.(io.WriterTo); ok && req.Body != http.NoBody {
		// The SDK closes the body when the answer begins, and its WriteTo fails from then on.
		// The transport may call it after the last byte, and would cut the answer off.
		req.Body = struct{ io.ReadCloser }{req.Body}
	}
	resp, err := g.Next.RoundTrip(req)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = &guardedBody{ReadCloser: resp.Body, ctx: ctx, cancel: cancel, limit: g.Limit}
	// S3 sends blanks while it copies an object or completes an upload.
	if report := progress.Reporter(ctx); report != nil && resp.StatusCode == http.StatusOK {
		resp.Body = &observedBody{ReadCloser: resp.Body, count: func(int64) { report(progress.Step{}) }}
	}
	return resp, nil
}

// guardedBody cancels its own request when it waits too long.
type guardedBody struct {
	io.ReadCloser
	ctx    context.Context //nolint:containedctx // the body's life is the request's
	cancel context.CancelCauseFunc
	limit  time.Duration
	timer  *time.Timer // runs while the server is waited for; nil before that
}

// Read reads the next bytes.
func (b *guardedBody) Read(p []byte) (int, error) {
	if b.timer == nil {
		b.timer = time.AfterFunc(b.limit, func() { b.cancel(ErrStalled) })
	} else {
		b.timer.Reset(b.limit)
	}
	n, err := b.ReadCloser.Read(p)
	b.timer.Stop()
	if err != nil && !errors.Is(err, io.EOF) && errors.Is(context.Cause(b.ctx), ErrStalled) {
		err = ErrStalled
	}
	return n, err
}

// Close ends the request. A body that was read to its end has left its
// connection to the next request; any other takes it along.
func (b *guardedBody) Close() error {
	if b.timer != nil {
		b.timer.Stop()
	}
	b.cancel(nil)
	return b.ReadCloser.Close()
}

// RoundTrip does one attempt.
func (o *Observed) RoundTrip(req *http.Request) (*http.Response, error) {
	op := o.Operation(req)
	o.Observer.Request(op)
	resp, err := o.Next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if t, ok := o.Observer.(ufs.ThrottleObserver); ok && AsksForFewer(resp.StatusCode) {
		t.Throttled()
	}
	switch {
	case op == ufs.OpList:
		resp.Body = &observedBody{ReadCloser: resp.Body, count: o.Observer.ListBytes}
	case op == ufs.OpGet && resp.StatusCode/100 == 2: // an error document is no file
		resp.Body = &observedBody{ReadCloser: resp.Body, count: o.Observer.FileBytes}
	}
	return resp, nil
}

// AsksForFewer reports whether a server throttles with this HTTP status.
func AsksForFewer(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
}

// observedBody tells of the bytes that were read from it.
type observedBody struct {
	io.ReadCloser
	count func(int64)
}

func (b *observedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 {
		b.count(int64(n))
	}
	return n, err
}

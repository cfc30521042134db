package objhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"millrace/internal/earlyanswer"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/internal/objstore"
)

// Refusal is a response that is an error.
type Refusal struct {
	Status        int
	Code, Message string // of the cloud, or empty
	Request       string // the ID that its support asks for
	Header        http.Header

	// What it means. Without a Kind the status decides.
	Kind     errs.Kind
	Hint     string
	NoBucket bool
}

func (r *Refusal) Error() string {
	text := fmt.Sprintf("%s (HTTP %d", cmp.Or(r.Message, http.StatusText(r.Status)), r.Status)
	if r.Code != "" {
		text += ", " + r.Code
	}
	if r.Request != "" {
		text += ", request " + r.Request
	}
	return text + ")"
}

func (r *Refusal) classified() *errs.Error {
	if r.NoBucket {
		return errs.E(errs.Unavailable, "", "", objstore.NoBucket(r)).WithHint(r.Hint)
	}
	return errs.E(cmp.Or(r.Kind, kindOf(r.Status)), "", "", r).WithHint(r.Hint)
}

func kindOf(status int) errs.Kind {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		return errs.Permission
	case http.StatusPreconditionFailed, http.StatusRequestedRangeNotSatisfiable:
		return errs.Stale
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return errs.Throttled
	case http.StatusNotImplemented, http.StatusMethodNotAllowed:
		return errs.Unsupported
	case http.StatusNotFound, http.StatusRequestTimeout, http.StatusConflict: // a 404 of a proxy deletes no file
		return errs.Unavailable
	}
	if status/100 == 4 {
		return errs.Invalid
	}
	return errs.Unavailable
}

// Client sends the requests of an adapter, within the limits and with the retries of its store.
type Client struct {
	http.Client

	cfg        *objstore.Config
	operation  func(*http.Request) string
	fast, slow *http.Transport
}

// NewClient reads the option connections. operation is that of Observed.
func NewClient(cfg ufs.Config, shared *objstore.Config, operation func(*http.Request) string) (*Client, error) {
	connections := DefaultConnections
	if err := backend.CountOption(cfg.Options, "connections", MaxConnections, &connections); err != nil {
		return nil, err
	}
	c := &Client{cfg: shared, operation: operation, fast: &http.Transport{WriteBufferSize: writeBuffer}}
	Tune(c.fast, connections)
	c.fast.DialContext = earlyanswer.Dial(c.fast.DialContext)
	c.slow = c.fast.Clone()
	c.slow.ResponseHeaderTimeout = CopyTimeout
	guard := &StallGuard{Next: roundTripper(c.send), Limit: StallTimeout}
	c.Transport, c.CheckRedirect = &Observed{Next: guard, Observer: backend.Observer(cfg), Operation: operation}, KeepRedirects
	return c, nil
}

// writeBuffer has bodies written in fewer system calls than the default of 4 KiB.
const writeBuffer = 64 << 10

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

func (c *Client) send(req *http.Request) (*http.Response, error) {
	switch op := c.operation(req); {
	case op == ufs.OpCopy || op == ufs.OpUpload:
		return c.slow.RoundTrip(req)
	case op == ufs.OpPut && req.ContentLength > 0:
		req.Body = c.cfg.Limiter.Body(req.Context(), req.Body, "") // StallGuard has copied the request
		req.GetBody = nil
	}
	return c.fast.RoundTrip(req)
}

// Close closes the idle connections.
func (c *Client) Close() error {
	c.fast.CloseIdleConnections()
	c.slow.CloseIdleConnections()
	return nil
}

// Attempts is Client.Attempt or Client.Retry.
type Attempts func(ctx context.Context, send func() error) error

// Attempt has send make one request, and classifies its error as objstore.Bucket wants it. That may be a *Refusal,
// an *objstore.Failure, an error of the transport, or an *errs.Error, which is final.
func (c *Client) Attempt(ctx context.Context, send func() error) error {
	err := c.cfg.Limiter.Request(ctx)
	if err == nil {
		err = send()
	}
	if err == nil {
		return nil
	} else if ctx.Err() != nil {
		return errs.Wrap(ctx.Err(), "", "")
	} else if f, ok := errors.AsType[*objstore.Failure](err); ok {
		return f
	} else if own, ok := errors.AsType[*errs.Error](err); ok {
		return own
	}
	r, ok := errors.AsType[*Refusal](err)
	if !ok {
		return c.unanswered(err)
	}
	e := r.classified()
	if r.NoBucket || e.Kind != errs.Unavailable && e.Kind != errs.Throttled {
		return e
	}
	throttled := e.Kind == errs.Throttled
	// A 503 does not promise that nothing was done.
	return &objstore.Failure{Err: e, Throttled: throttled, TurnedDown: r.Status/100 == 4, RetryAfter: RetryAfter(r.Header, c.cfg.Now())}
}

func (c *Client) unanswered(err error) error {
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // the URL may have a signature
	}
	e := errs.Errorf(errs.Unavailable, "endpoint %s: %w", c.cfg.Endpoint, err)
	if hint := TLSHint(err, "SSL_CERT_FILE"); hint != "" {
		return e.WithHint(hint)
	}
	return &objstore.Failure{Err: e.WithHint("is the endpoint right, and can it be reached?"), TurnedDown: NotReached(err)}
}

// Retry makes attempts of a request that may be made twice. One that has used up a timeout is the last.
func (c *Client) Retry(ctx context.Context, send func() error) error {
	return c.cfg.Repeat(ctx, func() error {
		err := c.Attempt(ctx, send)
		if f, ok := errors.AsType[*objstore.Failure](err); ok && (TimedOut(err) || errors.Is(err, ErrStalled)) {
			return f.Err
		}
		return err
	}, nil)
}

// ServerTime returns when a server has answered, by its own clock if it tells.
func (c *Client) ServerTime(h http.Header) time.Time {
	if at, err := http.ParseTime(h.Get("Date")); err == nil {
		return at
	}
	return c.cfg.Now()
}

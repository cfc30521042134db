package s3

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/gateway/judge"
	"millrace/internal/fairshare"
)

// Bounds of connections and requests.
const (
	defaultStall  = time.Minute
	leastStall    = time.Second
	headerTimeout = 10 * time.Second // for a request's head, from its first byte on
	idleTimeout   = 2 * time.Minute  // how long an unused connection is kept
	maxHeader     = 32 << 10         // S3 takes 8 KiB; tokens in presigned URLs are long
	slotTimeout   = 10 * time.Second // how long a request waits for others to end
	grace         = 5 * time.Second  // for running requests at shutdown
	// One in answersShare request slots is reserved for requests that move no object bytes, since
	// slow clients can hold the others for any time.
	answersShare = 8
	// idleConnections is how many connections the peers share beside those of Config.MaxRequests.
	idleConnections = 8192
)

// Server is the gateway. It is made by New and runs in Run.
type Server struct {
	client     Client
	changer    Changer   // nil: the client cannot write
	forwarder  forwarder // nil: it cannot forward
	uploads    *uploads
	parts      *partCache
	stall      time.Duration
	l          net.Listener
	log        *slog.Logger
	metrics    *metrics
	buckets    buckets
	ahead      *ahead
	hosts      hosts
	keys       *keys // nil: there is no file of keys
	authorizer judge.Judge
	slots      *fairshare.Slots // taken by each request that is answered
	bodies     *fairshare.Slots // taken first by requests that move object bytes
	chunks     sync.Pool        // of *[]byte, each chunk long
	ids        atomic.Uint64
}

var _ http.Handler = (*Server)(nil)

// New makes a gateway that answers at l, which Run closes. It starts nothing. reg may
// be nil.
func New(cfg Config, c Client, l net.Listener, log *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := checkListener(l, cfg.CredentialsFile != "" || cfg.Judge.Required()); err != nil {
		return nil, err
	}
	l = fairshare.Listener(l, cfg.MaxRequests+idleConnections)
	s := &Server{
		client: c, l: listener{l, cfg.StallTimeout.Std(), cfg.Judge.Transport}, log: log, authorizer: cfg.Judge,
		buckets: buckets{client: c, configured: cfg.Buckets},
		ahead:   newAhead(c),
		uploads: newUploads(cmp.Or(cfg.MaxUploads, defaultUploads), cmp.Or(cfg.UploadTimeout.Std(), defaultUploadTimeout)),
		parts:   newPartCache(),
		stall:   cfg.StallTimeout.Std(),
		hosts:   newHosts(cfg.HostNames),
		slots:   fairshare.New(cfg.MaxRequests),
		bodies:  fairshare.New(max(cfg.MaxRequests-max(cfg.MaxRequests/answersShare, 1), 1)),
	}
	s.changer, _ = c.(Changer)
	s.forwarder, _ = c.(forwarder)
	var err error
	if cfg.CredentialsFile != "" {
		if s.keys, err = openKeys(cfg.CredentialsFile, log); err != nil {
			return nil, err
		}
	}
	if s.metrics, err = newMetrics(reg, s.authorizer.Plain, s.uploads); err != nil {
		return nil, fmt.Errorf("S3 gateway: %w", err)
	}
	var seed [8]byte
	_, _ = rand.Read(seed[:]) // never fails
	s.ids.Store(binary.NativeEndian.Uint64(seed[:]))
	return s, nil
}

// Run serves until ctx ends, then gives requests under way a moment to end.
func (s *Server) Run(ctx context.Context) error {
	requests, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var connections sync.WaitGroup
	srv := &http.Server{
		Handler:     s,
		BaseContext: func(net.Listener) context.Context { return requests },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(fairshare.WithPeer(ctx, c), connKey{}, c)
		},
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew: // before Serve can return
				connections.Add(1)
			case http.StateClosed: // when its last request has ended
				connections.Done()
			case http.StateActive, http.StateIdle, http.StateHijacked:
			}
		},
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	var beside sync.WaitGroup
	beside.Go(func() { s.buckets.renew(requests) })
	beside.Go(func() { s.ahead.Run(requests) })
	beside.Go(func() { s.uploads.expire(requests) })
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(s.l) }()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		soon, cancel := context.WithTimeout(requests, grace)
		if srv.Shutdown(soon) != nil {
			_ = srv.Close() // the requests that did not end in time
		}
		cancel()
		err = <-ended
	}
	stop()
	_ = srv.Close() // connections of a server that failed
	connections.Wait()
	beside.Wait()
	s.uploads.close()
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve S3 on %s: %w", s.l.Addr(), err)
	}
	return nil
}

// call is one request and what became of it.
type call struct {
	target
	w        http.ResponseWriter
	r        *http.Request
	id       string
	status   int // 0: nothing was sent yet
	lent     int64
	copied   int64
	received int64
	// late are headers that a slow operation has found. They are sent unless the answer has begun.
	late map[string]string

	sig           *signature // nil unless it was verified
	who           judge.Caller
	authenticated bool // or the gateway takes anonymous requests
	encrypted     bool // the connection is TLS
}

// user names whose share of the gateway's limits the request takes: that of its key once the
// signature is verified, and otherwise that of its peer.
func (c *call) user(ctx context.Context) string {
	if c.sig != nil {
		return "key " + c.sig.accessKey
	}
	return fairshare.PeerIn(ctx)
}

// begin sends the status and headers.
func (c *call) begin(status int) {
	c.status = status
	c.w.WriteHeader(status)
}

// ServeHTTP answers one request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	began := time.Now()
	c := &call{w: w, r: r, id: strings.ToUpper(strconv.FormatUint(s.ids.Add(1), 16))}
	c.op, c.who = opOther, s.authorizer.Stranger(r.RemoteAddr)
	h := w.Header()
	h["X-Amz-Request-Id"] = []string{c.id}
	h["Server"] = []string{"Millrace"}
	s.metrics.inFlight.Inc()
	err := s.answer(r.Context(), c)
	cut := err != nil && c.status != 0
	if err != nil && !cut {
		c.audit(err)
		c.refuse(err)
	}
	s.metrics.inFlight.Dec()
	s.metrics.count(c)
	if s.log.Enabled(r.Context(), slog.LevelDebug) {
		attrs := []slog.Attr{
			slog.String("id", c.id), slog.String("operation", string(c.op)), slog.String("bucket", c.bucket), slog.String("key", c.key),
			slog.Int("status", c.status), slog.Int64("bytes", c.lent+c.copied+c.received), slog.Duration("took", time.Since(began)),
		}
		if err != nil {
			attrs = append(attrs, slog.Any("error", err))
		}
		s.log.LogAttrs(r.Context(), slog.LevelDebug, "S3 request", attrs...)
	}
	if cut {
		panic(http.ErrAbortHandler) // closes the connection, and logs nothing
	}
}

// answer answers a request, or returns why not.
func (s *Server) answer(ctx context.Context, c *call) error {
	bucket, err := s.checkSender(c.r)
	if err != nil {
		return err
	}
	if c.target, err = parseTarget(c.r, bucket); err != nil {
		return err
	}
	if err := s.authenticate(ctx, c); err != nil {
		return err
	}
	c.authenticated = true
	user := c.user(ctx)
	if c.op.movesBytes() {
		if err := enter(ctx, s.bodies, user); err != nil {
			return err
		}
		defer s.bodies.Release(user)
	}
	if err := enter(ctx, s.slots, user); err != nil {
		return err
	}
	defer s.slots.Release(user)
	switch c.op {
	case opGetObject, opHeadObject:
		return s.object(ctx, c)
	case opListBuckets:
		return s.listBuckets(ctx, c)
	case opHeadBucket, opLocation:
		return s.describeBucket(ctx, c)
	case opList, opListV2:
		return s.list(ctx, c)
	case opAttributes:
		return s.attributes(ctx, c)
	case opGetTagging:
		return s.getTagging(ctx, c)
	case opVersioning:
		return s.versioning(ctx, c)
	case opListVersions:
		return s.listVersions(ctx, c)
	case opOther:
		return notImplemented("Millrace's S3 gateway reads, lists and writes objects, and does not answer this. " + askDirectly)
	default:
		return s.write(ctx, c)
	}
}

// enter waits until a user can have one of the slots.
func enter(ctx context.Context, slots *fairshare.Slots, user string) error {
	if slots.AcquireWithin(ctx, user, slotTimeout) {
		return nil
	}
	return cmp.Or[error](ctx.Err(), &apiError{status: http.StatusServiceUnavailable, code: "SlowDown", message: "Please reduce your request rate."})
}

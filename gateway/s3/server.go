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

	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge"
	"millrace/gateway/lookahead"
	"millrace/internal/access"
	"millrace/internal/fairshare"
)

// The default and the least of Config.StallTimeout.
const (
	defaultStall = time.Minute
	leastStall   = time.Second
)

// Server is the gateway. It is made by New and runs in Run.
type Server struct {
	client     Client
	changer    Changer   // nil: the client cannot write
	forwarder  forwarder // nil: it cannot forward
	uploads    *uploads
	parts      *partCache
	stall      time.Duration
	http       *httpd.Server
	log        *slog.Logger
	metrics    *metrics
	buckets    buckets
	ahead      *lookahead.Lister
	hosts      httpd.Hosts
	keys       *keys // nil: there is no file of keys
	authorizer judge.Judge
	ids        atomic.Uint64
}

var _ http.Handler = (*Server)(nil)

// New makes a gateway that answers at l, which Run closes. It starts nothing. reg may
// be nil.
func New(cfg Config, c Client, l net.Listener, log *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := checkListener(l, cfg.CredentialsFile != "" || !cfg.Judge.ServesAnyHost()); err != nil {
		return nil, err
	}
	s := &Server{
		client: c, log: log, authorizer: cfg.Judge,
		http:    httpd.New(l, httpd.Limits{MaxRequests: cfg.MaxRequests, Stall: cfg.StallTimeout.Std()}, cfg.Judge.Transport),
		buckets: buckets{client: c, configured: cfg.Buckets},
		ahead:   lookahead.New(c, nil),
		uploads: newUploads(cmp.Or(cfg.MaxUploads, defaultUploads), cmp.Or(cfg.UploadTimeout.Std(), defaultUploadTimeout)),
		parts:   newPartCache(),
		stall:   cfg.StallTimeout.Std(),
		hosts:   httpd.NewHosts(cfg.HostNames),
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
	defer s.uploads.close()
	if err := s.http.Run(ctx, s, s.log, s.buckets.renew, s.ahead.Run, s.uploads.expire); err != nil {
		return fmt.Errorf("serve S3 on %s: %w", s.http.Addr(), err)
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
	sent     httpd.Sent
	received int64
	// late are headers that a slow operation has found. They are sent unless the answer has begun.
	late map[string]string
	// plainDirs has the directories that a deletion has found to be no links.
	plainDirs sync.Map

	sig           *signature // nil unless it was verified
	who           judge.Caller
	account       *access.Account // nil if modes do not apply
	authenticated bool            // or the gateway takes anonymous requests
	encrypted     bool            // the connection is TLS
}

// user names whose share of the gateway's limits the request takes: that of its key once the
// signature is verified, and otherwise that of its peer.
func (c *call) user(ctx context.Context) string {
	if c.sig != nil {
		return "key " + c.sig.accessKey
	}
	return fairshare.UserIn(ctx)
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
			slog.Int("status", c.status), slog.Int64("bytes", c.sent.Lent+c.sent.Copied+c.received), slog.Duration("took", time.Since(began)),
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
	user := c.user(ctx)
	c.authenticated, ctx = true, access.WithAccount(fairshare.WithUser(ctx, user), c.account)
	if err := s.enter(ctx, user, c.op.movesBytes()); err != nil {
		return err
	}
	defer s.http.Leave(user, c.op.movesBytes())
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

// enter is httpd.Server.Enter with the error that S3 clients know.
func (s *Server) enter(ctx context.Context, user string, movesBytes bool) error {
	err := s.http.Enter(ctx, user, movesBytes)
	if errors.Is(err, httpd.ErrOverloaded) {
		return &apiError{status: http.StatusServiceUnavailable, code: "SlowDown", message: "Please reduce your request rate."}
	}
	return err
}

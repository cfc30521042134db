package webhdfs

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge"
	"millrace/gateway/lookahead"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
)

// stallTimeout is long since a request lasts as long as a program has the file open, and Hadoop's
// client does not repeat it. A task may compute for hours between two reads or writes. TCP finds out
// sooner when a client is gone.
const stallTimeout = 24 * time.Hour

// Deps are what a Server is given.
type Deps struct {
	Client   *client.Client
	Listener net.Listener // Run closes it
	Judge    judge.Judge
	// MaxRequests is as in the configuration of the S3 gateway.
	MaxRequests int
}

// Server is the gateway. It is made by New and runs in Run.
type Server struct {
	http       *httpd.Server
	ahead      *lookahead.Lister
	expected   *expectedFiles
	hosts      hostNames
	callers    callers
	operations map[string]operation
	metrics    *metrics
	log        *slog.Logger
}

// New makes a gateway, and starts nothing.
func New(cfg Config, d Deps, log *slog.Logger, reg prometheus.Registerer) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	m, err := newMetrics(reg)
	if err != nil {
		return nil, fmt.Errorf("WebHDFS gateway: %w", err)
	}
	h := httpd.New(d.Listener, httpd.Limits{MaxRequests: d.MaxRequests, Stall: stallTimeout}, d.Judge.Transport)
	ahead, expected := lookahead.New(d.Client, nil), &expectedFiles{stat: d.Client.Stat}
	return &Server{
		http: h, ahead: ahead, expected: expected, metrics: m, log: log,
		hosts:      newHostNames(cfg, net.DefaultResolver.LookupAddr),
		callers:    callers{judge: d.Judge, http: h},
		operations: operations(d.Client, h, ahead, expected),
	}, nil
}

// Run serves until ctx ends, then gives requests under way a moment to end.
func (s *Server) Run(ctx context.Context) error {
	if err := s.http.Run(ctx, http.HandlerFunc(s.serve), s.log, s.ahead.Run); err != nil {
		return fmt.Errorf("serve WebHDFS on %s: %w", s.http.Addr(), err)
	}
	return nil
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	began, ctx := time.Now(), r.Context()
	c := &call{w: w, r: r, op: "OTHER", who: caller{Caller: s.callers.judge.Stranger(r.RemoteAddr)}}
	w.Header().Set("Server", "Millrace")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	err := s.answer(ctx, c)
	cut := err != nil && (c.status != 0 || !c.refuse(err))
	if errs.KindOf(err) == errs.Permission {
		c.who.Refused(c.op, c.target(), err)
	}
	s.metrics.count(c)
	s.log.DebugContext(ctx, "WebHDFS request", "operation", c.op, "path", c.path, "status", c.status, "took", time.Since(began), "error", err)
	if cut {
		panic(http.ErrAbortHandler) // closes the connection, and logs nothing
	}
}

// answer answers a request, or returns why not.
func (s *Server) answer(ctx context.Context, c *call) error {
	if httpd.FromWebPage(c.r) {
		return errs.Errorf(errs.Permission, "a web page sent this request from a browser: the gateway is for programs")
	}
	if err := c.parse(); err != nil {
		return err
	}
	name := c.word("op")
	op, known := s.operations[name]
	if known {
		c.op = name
	}
	if err := s.callers.identify(ctx, c); err != nil {
		return err
	}
	if c.who.token == "" && !s.hosts.has(ctx, c.r.Host) {
		return errs.Errorf(errs.Permission, "the gateway does not know the name %q as its own, and a web page may have pointed it here", c.r.Host).
			WithHint("add the name to gateway.webhdfs.host_names")
	}
	switch {
	case name == "":
		return invalid("op", "")
	case !known:
		return errs.Errorf(errs.Unsupported, "Millrace does not support the WebHDFS operation %.64q", name)
	case op.method != c.r.Method:
		return errs.Errorf(errs.Invalid, "%s is sent with %s", name, op.method)
	}
	movesBytes := op.redirects && c.redirected()
	if !movesBytes {
		if err := s.expected.await(ctx, c); err != nil {
			return err
		}
	}
	if err := s.http.Enter(ctx, c.who.share, movesBytes); err != nil {
		return err
	}
	defer s.http.Leave(c.who.share, movesBytes)
	return op.run(access.WithAccount(fairshare.WithUser(ctx, c.who.share), c.who.account), c)
}

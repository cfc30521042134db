package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"millrace/internal/fairshare"
	"millrace/internal/security"
)

// maxConnections is the limit that the peers of an OpsServer share.
const maxConnections = 4096

// OpsServer serves one role's /metrics, /healthz, /readyz and /debug/pprof.
type OpsServer struct {
	l       net.Listener
	log     *slog.Logger
	ready   func() error
	mux     *http.ServeMux
	through security.Transport
}

// Audience says who may use a route where security is required. Callers are known by their
// certificates. Elsewhere only Admins limits anybody: the users of this host, by their uid.
type Audience int

// The audiences.
const (
	Admins     Audience = iota
	Identified          // in any role
	Encrypted           // any caller with TLS: the handler asks for a secret of its own
	Everybody           // also without TLS, for health probes
)

// connKey is where the context of a request has its caller.
type connKey struct{}

// InstanceLabel is the label that names a process among several of its role.
const InstanceLabel = "millrace_instance"

// Registry holds the metrics of one role.
type Registry struct {
	prometheus.Registerer
	prometheus.Gatherer

	all *prometheus.Registry
}

// NewRegistry returns a registry that holds the Go runtime's and the
// process's metrics, for one role. Everything in it has the InstanceLabel,
// unless instance is empty.
func NewRegistry(instance string) *Registry {
	all := prometheus.NewRegistry()
	r := &Registry{Registerer: all, Gatherer: all, all: all}
	if instance != "" {
		r.Registerer = prometheus.WrapRegistererWith(prometheus.Labels{InstanceLabel: instance}, all)
	}
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// Descriptions has a line for each metric, also for those that have no series yet.
func (r *Registry) Descriptions() (text []byte) {
	all := make(chan *prometheus.Desc)
	go func() {
		defer close(all)
		r.all.Describe(all)
	}()
	for d := range all {
		text = append(text, d.String()+"\n"...)
	}
	return text
}

// NewOpsServer makes the server of a role on l, which it closes, and takes
// connections through the given transport. ready says
// why the role cannot serve yet, or nil; it is called for each /readyz, from
// several goroutines.
func NewOpsServer(l net.Listener, through security.Transport, gatherer prometheus.Gatherer, ready func() error, log *slog.Logger) *OpsServer {
	s := &OpsServer{l: through.Listener(fairshare.Listener(l, maxConnections)), log: log, ready: ready, mux: http.NewServeMux(), through: through}
	s.Handle("GET /metrics", Identified, promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{}))
	s.Handle("GET /healthz", Everybody, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeText(w, http.StatusOK, "ok") }))
	s.Handle("GET /readyz", Everybody, http.HandlerFunc(s.readyz))
	s.Handle("GET /debug/pprof/", Admins, http.HandlerFunc(pprof.Index))
	s.Handle("GET /debug/pprof/cmdline", Admins, http.HandlerFunc(pprof.Cmdline))
	s.Handle("GET /debug/pprof/profile", Admins, http.HandlerFunc(pprof.Profile))
	s.Handle("GET /debug/pprof/symbol", Admins, http.HandlerFunc(pprof.Symbol))
	s.Handle("GET /debug/pprof/trace", Admins, http.HandlerFunc(pprof.Trace))
	return s
}

// Handle adds an endpoint of the role's own, by a pattern of http.ServeMux.
func (s *OpsServer) Handle(pattern string, to Audience, h http.Handler) {
	s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		c := CallerOf(r)
		if err := s.admit(c, to); err != nil {
			writeText(w, http.StatusForbidden, s.through.Refuse(c, pattern, "", err).Error())
			return
		}
		h.ServeHTTP(w, r)
		if w.Header().Get("WWW-Authenticate") != "" { // the handler asks for its secret
			_ = s.through.Refuse(c, pattern, "", errors.New("the secret is missing or wrong"))
		}
	})
}

// CallerOf returns who has sent a request to an OpsServer.
func CallerOf(r *http.Request) security.Caller {
	return r.Context().Value(connKey{}).(func() security.Caller)()
}

// withCaller has the caller of a connection found out once, at its first request.
func (s *OpsServer) withCaller(ctx context.Context, nc net.Conn) context.Context {
	return context.WithValue(fairshare.WithPeer(ctx, nc), connKey{}, sync.OnceValue(func() security.Caller {
		c := security.CallerOf(nc)
		c.User = s.through.UserOf(nc)
		return c
	}))
}

func (s *OpsServer) admit(c security.Caller, to Audience) error {
	if to == Everybody {
		return nil
	}
	s.through.NotePlain(c)
	switch to {
	case Encrypted:
		return c.Refused
	case Identified:
		return s.through.Admit(c, security.AnyRole)
	default:
		return s.through.Admit(c, security.Admin)
	}
}

// OpsClient returns a client for such servers. It keeps no connections, since a
// process may end and start again, and asks directly: the proxies that the
// environment names are for under-stores.
func OpsClient(through security.Transport) *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: through.To(security.AnyRole).Dial}}
}

func (s *OpsServer) readyz(w http.ResponseWriter, _ *http.Request) {
	if err := s.ready(); err != nil {
		writeText(w, http.StatusServiceUnavailable, "not ready: "+err.Error())
		return
	}
	writeText(w, http.StatusOK, "ready")
}

func writeText(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, text) //nolint:gosec // it is plain text, and says so; a client that went away has lost it
}

// Address returns where the server listens.
func (s *OpsServer) Address() string { return s.l.Addr().String() }

// Run serves until ctx ends, then gives requests under way a moment to end.
func (s *OpsServer) Run(ctx context.Context) error {
	srv := &http.Server{
		Handler:           s.mux,
		ConnContext:       s.withCaller,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       30 * time.Second,
		WriteTimeout:      5 * time.Minute, // a CPU profile takes as long as it was asked to
		IdleTimeout:       time.Minute,
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(s.l) }()
	select {
	case err := <-ended:
		return fmt.Errorf("serve HTTP on %s: %w", s.Address(), err)
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := srv.Shutdown(grace); err != nil {
		_ = srv.Close() // the requests that did not end in time
	}
	if err := <-ended; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve HTTP on %s: %w", s.Address(), err)
	}
	return nil
}

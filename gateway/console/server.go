package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/security"
	"millrace/internal/size"
)

const (
	apiRoot = "/api/v1"
	// maxRequests is the limit of API requests under way, which the callers share.
	maxRequests = 256
	// requestTime bounds one request. It is less than the HTTP server allows, so that the
	// caller learns why it ended.
	requestTime = 4 * time.Minute
	// leaderTimeout is longer than an election, and short enough for a person to wait.
	leaderTimeout = 5 * time.Second

	contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)

//go:embed web
var web embed.FS

// Server serves the API and the console.
type Server struct {
	hostNames []string
	cluster   health.Cluster
	security  security.Transport
	client    *client.Client
	underWay  *fairshare.Slots
	large     *fairshare.Slots // see maxLargeBodies
}

// New makes the server of a master. The client's configuration in cluster has that
// master's address and security. It connects at the first request.
func New(ctx context.Context, cfg Config, cluster health.Cluster, log *slog.Logger) (*Server, error) {
	relay := cluster.Client.Security.Relay()
	cluster.Client.Security, cluster.Client.Passive, cluster.Client.RetryFor = relay, true, size.Duration(leaderTimeout)
	c, err := client.Dial(ctx, cluster.Client, log, nil)
	if err != nil {
		return nil, err
	}
	return &Server{
		hostNames: append([]string{"localhost"}, cfg.HostNames...), cluster: cluster, security: relay, client: c,
		underWay: fairshare.New(maxRequests), large: fairshare.New(maxLargeBodies),
	}, nil
}

// Close ends the connections to the masters.
func (s *Server) Close() error { return s.client.Close() }

// Register adds all routes to a master's HTTP server. They authenticate their callers themselves,
// since that server does not handle tokens.
func (s *Server) Register(ops *daemon.OpsServer) {
	handle := func(pattern string, h handler) { ops.Handle(pattern, daemon.Everybody, s.protected(h)) }
	handle("GET /{$}", s.serveFile)
	handle("GET /web/{file...}", s.serveFile)
	description := sync.OnceValues(OpenAPI)
	handle("GET "+apiRoot+"/openapi.json", func(w http.ResponseWriter, _ *http.Request) error {
		b, err := description()
		if err == nil {
			writeJSON(w, http.StatusOK, jsonType, json.RawMessage(b))
		}
		return err
	})
	methods := map[string][]string{}
	for _, r := range s.routes() {
		handle(r.method+" "+apiRoot+r.path, s.asCaller(r.serve))
		methods[r.path] = append(methods[r.path], r.method)
	}
	for p, list := range methods {
		handle(apiRoot+p, func(w http.ResponseWriter, _ *http.Request) error {
			w.Header().Set("Allow", strings.Join(list, ", "))
			return statusError{invalid("this path takes %s", strings.Join(list, " or ")), http.StatusMethodNotAllowed}
		})
	}
	handle("/api/", func(_ http.ResponseWriter, r *http.Request) error {
		return errs.E(errs.NotFound, r.Method, r.URL.Path, nil).WithHint(apiRoot + "/openapi.json lists the routes")
	})
}

// serveFile sends a file of the console, which is the same for everybody.
func (s *Server) serveFile(w http.ResponseWriter, r *http.Request) error {
	if c := daemon.CallerOf(r); !c.TLS && (s.security.Required() || c.User.Excluded && s.security.On()) { // a token needs TLS
		w.Header().Set("Location", "https://"+r.Host+"/")
		w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	}
	name := cmp.Or(r.PathValue("file"), "index.html")
	b, err := web.ReadFile("web/" + name)
	if err != nil {
		return errs.E(errs.NotFound, r.Method, r.URL.Path, nil)
	}
	w.Header().Set("Cache-Control", "no-cache") // so that an upgrade shows at once
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sha256.Sum256(b)))
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(b))
	return nil
}

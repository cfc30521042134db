package launch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"millrace/internal/config"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/redact"
	"millrace/internal/security"
	"millrace/internal/tracing"
	"millrace/internal/tracing/otlp"
)

// opsServer makes the HTTP server of a role, with the metrics and pages that all roles have.
func (n *node) opsServer(role string, l net.Listener, through security.Transport, reg *daemon.Registry, ready func() error) *daemon.OpsServer {
	reg.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "millrace_build_info", Help: "Always 1; the labels name the role and its version.",
			ConstLabels: prometheus.Labels{"role": role, "version": n.deps.Version},
		}, func() float64 { return 1 }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "millrace_ready", Help: "1 if the role can serve, as /readyz says.", ConstLabels: prometheus.Labels{"role": role},
		}, func() float64 {
			if ready() != nil {
				return 0
			}
			return 1
		}))
	ops := daemon.NewOpsServer(l, through, reg, ready, n.log)
	// A copy, since the roles that start after this one still complete the settings.
	var settings bytes.Buffer
	if err := config.WriteValues(&settings, n.settings); err != nil {
		settings.WriteString("# " + err.Error() + "\n")
	}
	ops.Handle("GET /debug/config", daemon.Admins, n.cleanPage(settings.Bytes))
	ops.Handle("GET /debug/metrics", daemon.Admins, n.cleanPage(func() []byte { return metricsText(reg) }))
	ops.Handle("GET /debug/metric-names", daemon.Admins, n.cleanPage(reg.Descriptions))
	if log := n.deps.LogControl; log != nil {
		n.countingLog.Do(func() { reg.MustRegister(log.Collector()) })
		ops.Handle("GET /debug/log", daemon.Admins, n.cleanPage(log.Recent))
		ops.Handle("GET /debug/log-level", daemon.Admins, byAddressOnly(log.ServeLevel))
		ops.Handle("PUT /debug/log-level", daemon.Admins, byAddressOnly(log.ServeLevel))
	}
	return ops
}

// metricsText returns the metrics in Prometheus' text format, as far as they can be gathered.
func metricsText(from prometheus.Gatherer) []byte {
	var text bytes.Buffer
	families, err := from.Gather()
	for _, family := range families {
		_, failed := expfmt.MetricFamilyToText(&text, family)
		err = errors.Join(err, failed)
	}
	if err != nil {
		fmt.Fprintf(&text, "# %q\n", err)
	}
	return text.Bytes()
}

// cleanPage serves text without the secrets of this process, which a caller cannot know.
func (n *node) cleanPage(text func() []byte) http.Handler {
	return byAddressOnly(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Write(n.settings.Secrets(n.deps.Environ).Clean(text()))
	})
}

// byAddressOnly refuses requests that name this host by DNS. A web page could point its
// own name at loopback, and then use the route through the operator's browser.
func byAddressOnly(next http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if host := (&url.URL{Host: r.Host}).Hostname(); host != "localhost" && net.ParseIP(host) == nil {
			http.Error(w, "request this page by IP address, or with the header Host: localhost", http.StatusForbidden)
			return
		}
		next(w, r)
	})
}

// Secrets returns the secrets of an environment and of the files that the settings name.
func (s *Settings) Secrets(environ Environ) *redact.Secrets {
	secrets := &redact.Secrets{}
	secrets.AddEnviron(environ)
	for _, file := range []string{
		s.Security.TokenFile, filepath.Join(s.Security.Dir, "token"), s.Master.EventsSecretFile,
		s.Gateway.S3.CredentialsFile, environ.Get("AWS_SHARED_CREDENTIALS_FILE"),
	} {
		secrets.AddFile(file)
	}
	return secrets
}

// tracer returns the tracer of a role, which sends until the node closes; nil if tracing is off.
func (n *node) tracer(ctx context.Context, role string) (*tracing.Tracer, error) {
	if n.settings.Tracing.Endpoint == "" {
		return nil, nil
	}
	t, stop, err := otlp.Start(ctx, n.settings.Tracing, "millrace-"+role, n.deps.Version, n.log.With("role", role))
	if err != nil {
		return nil, errs.Wrap(err, "send traces to", n.settings.Tracing.Endpoint)
	}
	n.closers = append(n.closers, func() error {
		stop()
		return nil
	})
	return t, nil
}

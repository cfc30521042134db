package launch

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// auditFile is the name of the audit log in a role's data directory.
const auditFile = "audit.log"

// ToolSecurity loads the credentials of a command that a user runs.
func (s *Settings) ToolSecurity(log *slog.Logger) (security.Transport, error) {
	return security.Open(s.Security, security.Admin, log)
}

// secure loads the credentials of a role, and reloads them for as long as the node runs.
func (n *node) secure(ctx context.Context, role security.Role, dataDir string, reg prometheus.Registerer) (security.Transport, error) {
	cfg := n.settings.Security
	cfg.AuditLog = cmp.Or(cfg.AuditLog, filepath.Join(dataDir, auditFile))
	cfg.WriteUIDs = n.settings.Gateway.WriteUIDs
	if cfg.IsPrivate() {
		cfg.SudoUID, _ = n.deps.Environ.sudoUser()
	}
	t, err := security.Open(cfg, role, n.log.With("role", string(role)))
	if err != nil {
		return t, err
	}
	n.group.Start(ctx, "security", func(ctx context.Context) error {
		t.Run(ctx)
		return nil
	})
	return t, reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "millrace_certificate_expiry_timestamp_seconds",
		Help: "When the certificate of this role, or an authority above it, expires; +Inf without one.",
	}, func() float64 {
		if end := t.Expiry(); !end.IsZero() {
			return float64(end.Unix())
		}
		return math.Inf(1)
	}))
}

// checkExposed refuses an address beyond loopback for a role, or an instance such as "worker-0", that has no certificate.
func (s *Settings) checkExposed(ctx context.Context, instance, address string) error {
	if loopbackOnly(ctx, address) {
		return nil
	}
	name, _, _ := strings.Cut(instance, "-")
	role := security.Role(name)
	if !slices.Contains(security.Roles(), role) { // a mount, or the CSI driver
		role = security.Client
	}
	return errs.Wrap(s.Security.CheckExposed(role), "listen on", address)
}

// confinedStores is UnderStores for a master or worker. With security on, an under-store cannot
// use local files outside of security.local_roots.
func confinedStores(t security.Transport) ufs.Registry {
	all := UnderStores()
	for scheme, open := range all {
		all[scheme] = func(ctx context.Context, cfg ufs.Config) (ufs.Store, error) {
			for _, p := range localPaths(cfg) {
				if err := t.CheckLocal(p); err != nil {
					return nil, errs.Wrap(err, "open under-store", "")
				}
			}
			return open(ctx, cfg)
		}
	}
	return all
}

// localPaths returns the files and directories of this host that an under-store names.
func localPaths(cfg ufs.Config) (paths []string) {
	if dir, ok := ufskind.LocalPath(cfg.URI); ok {
		paths = append(paths, dir)
	}
	for _, o := range ufskind.AllOptions() {
		if value := cfg.Options[o.Key]; value != "" && o.Roles&ufskind.HostPath != 0 {
			paths = append(paths, value)
		}
	}
	return paths
}

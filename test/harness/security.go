package harness

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// MountName is the name in the certificates of the cluster's own mounts.
const MountName = "mounts"

// SecurityDir is where the process has its certificates.
func (p *Process) SecurityDir() string { return filepath.Join(p.Dir, "security") }

// AdminDir is where commands and clients have their certificate.
func (c *Cluster) AdminDir() string { return filepath.Join(c.cfg.Dir, "admin") }

// Certify gives it a certificate of its role.
func (p *Process) Certify(a *security.Authority) error {
	if p.kind == "mount" {
		return a.Issue(p.SecurityDir(), security.Client, MountName, securitytest.Life)
	}
	return a.Issue(p.SecurityDir(), security.Role(p.kind), p.Name, securitytest.Life, p.host)
}

// secure makes the authority and the administrator of a cluster with Config.Secure.
func (c *Cluster) secure() (err error) {
	if c.cfg.CA != "" {
		c.Authority, err = security.OpenAuthority(c.cfg.CA)
	} else {
		c.Authority, err = security.CreateAuthority(filepath.Join(c.cfg.Dir, "ca"), "test", securitytest.Life)
	}
	if err != nil {
		return err
	}
	if err := c.Authority.Issue(c.AdminDir(), security.Admin, "root", securitytest.Life); err != nil {
		return err
	}
	c.cfg.Env = append([]string{
		"MILLRACE_SECURITY_MODE=required", "MILLRACE_SECURITY_DIR=" + c.AdminDir(),
		"MILLRACE_SECURITY_LOCAL_ROOTS=" + strings.Join(append([]string{c.cfg.Dir}, c.cfg.LocalRoots...), ","),
	}, c.cfg.Env...)
	cfg := security.DefaultConfig()
	cfg.Mode, cfg.Dir = security.Required, c.AdminDir()
	c.Admin, err = security.Open(cfg, security.Admin, slog.New(slog.DiscardHandler))
	return err
}

// User makes a token for a name, and returns the directory that is its security.dir.
func (c *Cluster) User(ctx context.Context, name string) (dir string, err error) {
	token, err := c.Run(ctx, "tokens", "create", name)
	if err != nil {
		return "", err
	}
	dir = filepath.Join(c.cfg.Dir, "user-"+name)
	if err := c.Authority.Trust(dir); err != nil {
		return "", err
	}
	return dir, os.WriteFile(filepath.Join(dir, "token"), []byte(token), 0o600)
}

// RunAs is Run with another security.dir.
func (c *Cluster) RunAs(ctx context.Context, dir string, args ...string) (string, error) {
	tool := c.Tool()
	tool.Env = append(slices.Clone(tool.Env), "MILLRACE_SECURITY_DIR="+dir)
	return Run(ctx, tool, args...)
}

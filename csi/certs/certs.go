// Package certs keeps the certificates of a Helm release in Kubernetes Secrets. Helm's own
// functions cannot put an identity into a certificate, nor renew one.
//
// The Secrets belong to no release, so they outlast upgrades, rollbacks and an uninstall. Those of
// the roles have the names and keys that the chart gives to cert-manager's.
//
// Invariants:
//   - The authority is made only if its Secret does not exist, and is stored before it signs.
//   - A role's Secret is replaced whole: if it is missing, damaged, due, or of another authority.
package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/wait"
)

const (
	interval      = 30 * time.Second
	authorityLife = 10 * 365 * 24 * time.Hour
	// The keys of a role's Secret, beside security.AuthorityFile.
	certificateKey, privateKey = "tls.crt", "tls.key"
)

// Keeper makes and renews the certificates of one release.
type Keeper struct {
	Server        string // HOST:PORT of the Kubernetes API
	Release       string // begins the names of its Secrets and Services
	Namespace     string
	ClusterDomain string
	Log           *slog.Logger
}

// Run keeps the Secrets valid until ctx ends or something fails. It must run in a pod.
func (k *Keeper) Run(ctx context.Context) error {
	api, err := inCluster(k.Server, k.Namespace)
	for err == nil {
		if err = k.keep(ctx, api); err == nil {
			err = wait.For(ctx, interval)
		}
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the pod was told to stop
	}
	return err
}

func (k *Keeper) keep(ctx context.Context, api *secrets) (err error) {
	dir, err := os.MkdirTemp("", "certs")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	authority, trusted, err := k.authority(ctx, api, dir)
	if err != nil {
		return err
	}
	holders := map[string]security.Identity{"metrics": {Role: security.Client, Name: "metrics"}}
	for _, role := range security.Roles() {
		holders[string(role)] = security.Identity{Role: role, Name: "millrace"}
	}
	for component, id := range holders {
		service := k.Release + "-" + component
		have, err := api.get(ctx, service+"-tls")
		if err != nil {
			return err
		}
		pair, err := tls.X509KeyPair(have[certificateKey], have[privateKey])
		if err == nil && bytes.Equal(have[security.AuthorityFile], trusted) && !security.IsDue(pair.Leaf) {
			continue
		}
		out, short := filepath.Join(dir, component), service+"."+k.Namespace
		if err := authority.Issue(out, id.Role, id.Name, security.HostLife, service, short, short+".svc", short+".svc."+k.ClusterDomain); err != nil {
			return err
		}
		certificate, key, err := readPair(filepath.Join(out, string(id.Role)))
		if err != nil {
			return err
		}
		if err := api.put(ctx, service+"-tls", files{security.AuthorityFile: trusted, certificateKey: certificate, privateKey: key}); err != nil {
			return err
		}
		k.Log.InfoContext(ctx, "issued a certificate", "secret", service+"-tls")
	}
	return nil
}

// authority opens that of the release in an empty directory, and returns the content of its ca.crt.
func (k *Keeper) authority(ctx context.Context, api *secrets, dir string) (_ *security.Authority, trusted []byte, _ error) {
	name := k.Release + "-authority"
	stored, err := api.get(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	if stored != nil {
		certificate, key := filepath.Join(dir, security.AuthorityFile), filepath.Join(dir, security.AuthorityKeyFile)
		trusted = stored[security.AuthorityFile]
		if err := errors.Join(os.WriteFile(certificate, trusted, 0o600), os.WriteFile(key, stored[security.AuthorityKeyFile], 0o600)); err != nil {
			return nil, nil, err
		}
		a, err := security.OpenAuthority(dir)
		if err != nil {
			return nil, nil, errs.E(errs.Invalid, "use the Secret", name, err).WithHint("restore it, or delete it to get a new authority")
		}
		return a, trusted, nil
	}
	a, err := security.CreateAuthority(dir, k.Release+"."+k.Namespace, authorityLife)
	if err != nil {
		return nil, nil, err
	}
	trusted, key, err := readPair(filepath.Join(dir, "ca"))
	if err != nil {
		return nil, nil, err
	}
	k.Log.InfoContext(ctx, "making a certificate authority", "secret", name)
	return a, trusted, api.put(ctx, name, files{security.AuthorityFile: trusted, security.AuthorityKeyFile: key})
}

// readPair reads base.crt and base.key, as an authority writes them.
func readPair(base string) (certificate, key []byte, err error) {
	if certificate, err = os.ReadFile(base + ".crt"); err == nil {
		key, err = os.ReadFile(base + ".key")
	}
	return certificate, key, err
}

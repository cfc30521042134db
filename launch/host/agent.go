package host

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/internal/wait"
)

// Agent keeps the files of this host up to date until ctx ends: its certificates, the masters'
// addresses, the deny list and the secrets.
func (h *Host) Agent(ctx context.Context) error {
	if err := errors.Join(needRoot(), h.load()); err != nil {
		return err
	}
	tell := rate.Sometimes{Interval: time.Minute}
	for {
		err := h.follow(ctx)
		if wait.For(ctx, time.Second) != nil {
			return nil //nolint:nilerr // it was stopped
		}
		tell.Do(func() { h.Log.WarnContext(ctx, "cannot update the files of this host", "role", "agent", "error", err) })
	}
}

// follow updates the files until that fails.
func (h *Host) follow(ctx context.Context) error {
	if err := errors.Join(h.load(), h.renewOwn()); err != nil {
		return err
	}
	through, err := security.Open(h.settings.Security, security.Client, h.Log)
	if err != nil {
		return err
	}
	c := Connect(h.settings.Cluster.Masters, through)
	defer func() { _ = c.Close() }() // the error of the call says more
	for version := ""; ; through.Reload() {
		reply, err := ask(ctx, c, "ask the masters", &api.SyncHostRequest{Version: version}, api.HostServiceClient.SyncHost)
		if err != nil {
			return err
		}
		if reply.GetVersion() != version {
			version, err = reply.GetVersion(), h.store(reply)
		}
		if err = errors.Join(err, h.renew(ctx, c)); err != nil {
			return err
		}
	}
}

// store writes what the masters have sent.
func (h *Host) store(r *api.SyncHostReply) error {
	failed := daemon.WriteFile(filepath.Join(securityDir, security.DeniedFile), []byte(strings.Join(r.GetDenied(), "\n")), 0o644)
	for name, content := range r.GetSecrets() {
		switch err := access.CheckName(name); {
		case err != nil:
			failed = errors.Join(failed, err)
		case len(content) == 0:
			failed = errors.Join(failed, unlessAbsent(os.Remove(filepath.Join(SecretsDir, name))))
		default:
			failed = errors.Join(failed, writeSecret(filepath.Join(SecretsDir, name), content))
		}
	}
	data, err := os.ReadFile(ConfigFile)
	if err != nil || len(r.GetMasters()) == 0 {
		return errors.Join(failed, err)
	}
	if data, err = withMasters(data, r.GetMasters()); err != nil {
		return errors.Join(failed, err)
	}
	h.settings.Cluster.Masters = r.GetMasters()
	return errors.Join(failed, daemon.WriteFile(ConfigFile, data, 0o644))
}

// due reports whether a certificate of a role is old or cannot be read.
func due(role security.Role) bool {
	for _, each := range role.HostRoles() {
		chain, err := security.ReadCertificates(certificateFile(each))
		if err != nil || security.IsDue(chain[0]) {
			return true
		}
	}
	return false
}

// renew replaces the certificates if they are due.
func (h *Host) renew(ctx context.Context, c Cluster) error {
	role := ownRole()
	if role == security.Master {
		return h.renewOwn()
	}
	if !due(role) {
		return nil
	}
	reply, err := enroll(ctx, c, &api.EnrollRequest{Name: h.name(), Role: string(role)})
	if err != nil {
		return err
	}
	return installCertificates(role, reply.GetCertificates())
}

// renewOwn is renew for a master, which needs no quorum for it, and no certificate that is still valid.
func (h *Host) renewOwn() error {
	if ownRole() != security.Master || !due(security.Master) {
		return nil
	}
	var hosts []string
	if chain, err := security.ReadCertificates(certificateFile(security.Master)); err == nil {
		hosts = chain[0].DNSNames
		for _, ip := range chain[0].IPAddresses {
			hosts = append(hosts, ip.String())
		}
	}
	return signOwn(h.name(), hosts...)
}

// signOwn makes the certificates of a master by the authority that it holds.
func signOwn(name string, hosts ...string) error {
	authority, err := security.OpenAuthority(authorityDir)
	if err != nil {
		return err
	}
	request, err := security.HostRequest(securityDir)
	if err != nil {
		return err
	}
	all, _, err := authority.SignHost(request, security.Master, name, security.HostLife, hosts...)
	if err != nil {
		return err
	}
	if err := authority.Trust(securityDir); err != nil {
		return err
	}
	return installCertificates(security.Master, all)
}

// enroll asks for certificates of this host's key.
func enroll(ctx context.Context, c Cluster, r *api.EnrollRequest) (_ *api.EnrollReply, err error) {
	if r.CertificateRequest, err = security.HostRequest(securityDir); err != nil {
		return nil, err
	}
	return ask(ctx, c, "enroll this host", r, api.HostServiceClient.Enroll)
}

// asHost calls the masters with this host's best certificate for a role, first those at more.
func (h *Host) asHost(role security.Role, do func(Cluster) error, more ...string) error {
	through, err := security.Open(h.settings.Security, role, h.Log)
	if err != nil {
		return err
	}
	c := Connect(append(more, h.settings.Cluster.Masters...), through)
	return errors.Join(do(c), c.Close())
}

// sync does once what the agent does all the time.
func (h *Host) sync(ctx context.Context, more ...string) error {
	return h.asHost(security.Client, func(c Cluster) error {
		reply, err := ask(ctx, c, "ask the masters", &api.SyncHostRequest{}, api.HostServiceClient.SyncHost)
		if err != nil {
			return err
		}
		return h.store(reply)
	}, more...)
}

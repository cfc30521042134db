package host

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"millrace/api"
	"millrace/cacheworker"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Join adds this host to the cluster of a master. Without systemd it then runs the roles until ctx ends.
func (h *Host) Join(ctx context.Context, p Plan) error {
	return h.setUp(ctx, &p, func(s services) error {
		shared, err := h.getCertificates(ctx, p)
		if err != nil {
			return err
		}
		if h.settings != nil {
			shared = nil
		}
		if err := h.configure(ctx, p, shared); err != nil {
			return err
		}
		return h.start(ctx, s, func() error { return nil })
	})
}

// checkCluster refuses a master of another cluster than that of this host's certificates.
func (h *Host) checkCluster(ctx context.Context, master string) error {
	own, err := security.ReadCertificates(trustFile)
	if err != nil || master == "" {
		return unlessAbsent(err)
	}
	if _, err := security.FetchAuthority(ctx, master, security.Fingerprint(own[0].Raw)); errors.Is(err, errs.Permission) {
		return errs.E(errs.Invalid, "", "", err).WithHint("run `millrace leave` first")
	}
	return nil
}

// getCertificates enrolls this host unless that is done, and returns the cluster's shared configuration if it does.
func (h *Host) getCertificates(ctx context.Context, p Plan) (shared []byte, _ error) {
	if err := h.checkCluster(ctx, p.Master); err != nil {
		return nil, err
	}
	if h.settings != nil && ownRole() == p.Role {
		err := errors.Join(h.renewOwn(), h.sync(ctx, p.Master))
		switch errs.KindOf(err) {
		case errs.Unavailable, errs.Timeout: // as when all hosts start at once
			return nil, nil
		case errs.Permission, errs.Invalid:
		default:
			return nil, err
		}
		h.Log.WarnContext(ctx, "this host has to join again, and keeps its data", "reason", err)
	}
	if h.settings == nil && p.Role == security.Master && hasEntries(masterDir) && !exists(authorityDir) {
		return nil, errOtherData
	}
	return enrollByToken(ctx, p)
}

// enrollByToken gets the certificates of this host, and returns the cluster's shared configuration.
func enrollByToken(ctx context.Context, p Plan) (shared []byte, _ error) {
	text, err := p.Token()
	if err != nil {
		return nil, err
	}
	token, err := security.ParseJoinToken(text)
	if err != nil {
		return nil, err
	}
	authority, err := security.FetchAuthority(ctx, p.Master, token.Authority)
	if errors.Is(err, errs.Permission) {
		return nil, errs.E(errs.Permission, "", "", err).WithHint("the token is of another cluster, or the address is not that of a master")
	} else if err != nil {
		return nil, err
	}
	if own, err := security.OpenAuthority(authorityDir); err == nil && !bytes.Equal(own.Certificate(), authority) {
		return nil, errs.Errorf(errs.Invalid, "%s holds the authority of another cluster", authorityDir).
			WithHint("if that cluster is gone, remove the directory, and " + stateDir)
	}
	reply, err := enrollAnonymously(ctx, p, authority, token.Secret)
	if err != nil {
		return nil, err
	}
	if id, _ := cacheworker.LoadIdentity(workerDir); id.ClusterID != "" && id.ClusterID != reply.GetClusterId() { // the worker reports damage
		return nil, errOtherData
	}
	if p.Role == security.Master {
		err = errors.Join(os.MkdirAll(authorityDir, 0o755), // the key has a mode of its own
			writeSecret(filepath.Join(authorityDir, security.AuthorityKeyFile), reply.GetAuthorityKey()),
			daemon.WriteFile(filepath.Join(authorityDir, security.AuthorityFile), authority, 0o644))
	}
	if err = errors.Join(err, daemon.WriteFile(trustFile, authority, 0o644)); err != nil {
		return nil, err
	}
	return reply.GetConfig(), installCertificates(p.Role, reply.GetCertificates())
}

// enrollAnonymously shows a token's secret to a master that has proved to be of the authority.
func enrollAnonymously(ctx context.Context, p Plan, authority []byte, secret string) (*api.EnrollReply, error) {
	cfg := security.DefaultConfig()
	dir, err := os.MkdirTemp("", "millrace-join-")
	if err != nil {
		return nil, err
	}
	cfg.Mode, cfg.Dir = security.Required, dir
	failed := daemon.WriteFile(filepath.Join(dir, security.AuthorityFile), authority, 0o644)
	through, err := security.Open(cfg, security.Client, slog.New(slog.DiscardHandler))
	if err = errors.Join(failed, err, os.RemoveAll(dir)); err != nil {
		return nil, err
	}
	c := Connect([]string{p.Master}, through)
	reply, err := enroll(ctx, c, &api.EnrollRequest{Name: p.Name, Role: string(p.Role), Token: secret})
	return reply, errors.Join(err, c.Close())
}

package host

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"millrace/api"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// authorityLife is how long the authority of a new cluster is valid.
const authorityLife = 20 * 365 * 24 * time.Hour

// Init makes this host the first of a cluster. Without systemd it then runs the roles until ctx ends.
func (h *Host) Init(ctx context.Context, p Plan) error {
	p.Role = security.Master
	return h.setUp(ctx, &p, func(s services) error {
		if _, _, err := h.plan(ctx, p, nil); err != nil { // before anything is made
			return err
		}
		if err := h.makeAuthority(); err != nil {
			return err
		}
		if err := h.configure(ctx, p, nil); err != nil {
			return err
		}
		if due(security.Master) {
			address, _, _ := net.SplitHostPort(h.settings.Cluster.Masters[0]) // the settings are valid
			if err := signOwn(p.Name, address); err != nil {
				return err
			}
		}
		if err := h.start(ctx, s, func() error { return h.found(ctx, p) }); err != nil {
			return err
		}
		return h.asHost(security.Admin, func(c Cluster) (failed error) {
			for name, content := range p.Secrets {
				failed = errors.Join(failed, c.PutSecret(ctx, name, content))
			}
			return failed
		})
	})
}

// makeAuthority makes that of the cluster unless it is there, with both of its files at once.
func (h *Host) makeAuthority() error {
	switch {
	case exists(authorityDir):
		return nil
	case exists(trustFile), h.settings != nil && !exists(filepath.Join(h.settings.Master.DataDir, daemon.LockFile)):
		return errs.Errorf(errs.Exists, "this host belongs to a cluster already").WithHint("run `millrace leave` first")
	case h.settings == nil && (hasEntries(masterDir) || hasEntries(workerDir)):
		return errOtherData
	}
	const draft = authorityDir + ".new"
	if err := errors.Join(os.RemoveAll(draft), os.RemoveAll(TokenFile(security.Worker)), os.RemoveAll(TokenFile(security.Master))); err != nil {
		return err
	}
	if _, err := security.CreateAuthority(draft, "millrace", authorityLife); err != nil {
		return err
	}
	if err := os.Chmod(draft, 0o755); err != nil { //nolint:gosec // the key has a mode of its own
		return err
	}
	return os.Rename(draft, authorityDir)
}

// found enters this host into the state of its own master. The first time, it also makes the join tokens,
// and then keeps the master from founding a second group if it loses its disk.
func (h *Host) found(ctx context.Context, p Plan) error {
	err := h.asHost(security.Master, func(c Cluster) error {
		_, err := enroll(ctx, c, &api.EnrollRequest{Name: p.Name, Role: string(p.Role), Config: p.Config})
		if err != nil || h.settings.Master.Join {
			return err
		}
		return errors.Join(firstToken(ctx, c, security.Worker), firstToken(ctx, c, security.Master))
	})
	if err == nil {
		err = h.configure(ctx, p, []byte("master.join = true"))
	}
	return err
}

// TokenFile returns where Init leaves the first join token of a role.
func TokenFile(role security.Role) string { return filepath.Join(Dir, string(role)+".token") }

// firstToken writes the token before it admits it, so that a second run makes no other.
func firstToken(ctx context.Context, c Cluster, role security.Role) error {
	text, _ := os.ReadFile(TokenFile(role)) // without it, a new one is made
	t, err := security.ParseJoinToken(strings.TrimSpace(string(text)))
	if err != nil {
		if t, err = NewToken(trustFile); err != nil {
			return err
		}
	}
	if err := daemon.WriteFile(TokenFile(role), []byte(t.Encode()+"\n"), 0o600); err != nil {
		return err
	}
	return c.Admit(ctx, t, role, TokenLife)
}

// haveSecrets reports whether this host has all of them, as they are.
func haveSecrets(all map[string][]byte) bool {
	for name, content := range all {
		if have, err := os.ReadFile(filepath.Join(SecretsDir, name)); err != nil || !bytes.Equal(have, content) {
			return false
		}
	}
	return true
}

package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cacheworker"
	"millrace/internal/access"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch"
	"millrace/tier"
)

// Plan is what the user asks of `init` or `join`. What it leaves open stays as it is, or gets a default.
type Plan struct {
	Name       string
	Address    string // by which other hosts reach this one, without a port
	Caches     []tier.Config
	Mount      *string // "": none
	Foreground bool
	Config     []byte // valid settings; those of Init are for all hosts
	// Ready is called when all roles serve.
	Ready func(Running) error

	// For Join.
	Master string // HOST:PORT
	Role   security.Role
	Token  func() (string, error) // called only if one is needed

	// For Init.
	Secrets map[string][]byte // by name
}

// Running describes a host whose roles serve.
type Running struct {
	*launch.Settings

	Role       security.Role
	Foreground bool // they end with this process
}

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
		old, err := h.configure(ctx, p, shared)
		if err != nil {
			return err
		}
		return h.start(ctx, s, old, func() error { return nil })
	})
}

// setUp runs the steps of Init or Join, and then the roles if they are children of this process.
func (h *Host) setUp(ctx context.Context, p *Plan, steps func(services) error) error {
	if err := h.prepare(p); err != nil {
		return err
	}
	lock, err := daemon.LockDir(Dir, "")
	switch {
	case errors.Is(err, errs.Busy):
		return h.checkRunning(ctx, *p)
	case err != nil:
		return err
	}
	defer func() { _ = lock.Close() }() // nothing is written through it
	var s services = systemd{h}
	running := Running{Role: p.Role, Foreground: p.Foreground || !hasSystemd()}
	if running.Foreground {
		s = newChildren(h)
	}
	if err = steps(s); err == nil {
		running.Settings = h.settings
		err = p.Ready(running)
	}
	return s.wait(ctx, err)
}

// prepare completes a plan, and makes the directories.
func (h *Host) prepare(p *Plan) error {
	if err := needRoot(); err != nil {
		return err
	}
	if exists(leavingFile) {
		return errs.Errorf(errs.Busy, "`millrace leave` was cut off on this host").WithHint("run it again")
	}
	if err := unlessAbsent(h.load()); err != nil {
		return err
	}
	if h.settings != nil {
		if p.Name = cmp.Or(p.Name, h.name()); p.Name != h.name() {
			return errs.Errorf(errs.Invalid, "this host is named %s in its cluster", h.name()).WithHint("to rename it, run `millrace leave` first")
		}
	}
	hostname, _ := os.Hostname() // CheckName refuses an empty one
	p.Name = cmp.Or(p.Name, hostname)
	if err := access.CheckName(p.Name); err != nil {
		return errs.E(errs.Invalid, "", "", err).WithHint("name this host with --name")
	}
	if own := ownRole(); own.Includes(p.Role) {
		p.Role = own
	}
	syscall.Umask(0o022) // the roles' user reads the certificates, and all users read the configuration
	for _, dir := range []string{Dir, securityDir, SecretsDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil { // secrets have modes of their own
			return err
		}
		if info, err := os.Stat(dir); err == nil && info.Mode()&0o001 == 0 {
			return errs.Errorf(errs.Permission, "%s is closed to other users, but the services and commands read files in it", dir).
				WithHint("give its secrets the mode 0600, and run: chmod 755 " + dir)
		}
	}
	return nil
}

// checkRunning is setUp while another process runs the roles in the foreground.
func (h *Host) checkRunning(ctx context.Context, p Plan) error {
	busy := errs.Errorf(errs.Busy, "another `millrace init` or `join` runs on this host").WithHint("wait for it, or stop it to change its settings")
	if h.settings == nil || !h.settings.Master.Join || p.Role != ownRole() || h.checkCluster(ctx, p.Master) != nil {
		return busy
	}
	if _, s, err := h.plan(ctx, p, nil); err != nil || !same(s, h.settings) || !haveSecrets(p.Secrets) {
		return busy
	}
	return p.Ready(Running{Settings: h.settings, Role: p.Role})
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

// start starts the roles of this host, and restarts those whose settings differ from old, which may be nil.
// withMaster is called when its master, if it has one, serves.
func (h *Host) start(ctx context.Context, s services, old *launch.Settings, withMaster func() error) error {
	role := ownRole()
	if err := s.prepare(ctx); err != nil {
		return err
	}
	units := unitsOf(h.settings, old, role)
	if role == security.Master {
		if err := h.startMaster(ctx, s, units[0]); err != nil {
			return err
		}
		units = units[1:]
	}
	if err := withMaster(); err != nil {
		return err
	}
	if err := h.insist(ctx, "reach the masters", func() error { return h.sync(ctx) }, errs.Unavailable, errs.Timeout); err != nil {
		return err
	}
	for _, u := range units {
		if err := s.start(ctx, u); err != nil && u.role == roleMount {
			return errs.E(errs.KindOf(err), "start the mount", "", err).WithHint(`choose another place with --mount, or none with --mount ""`)
		} else if err != nil {
			return errs.Wrap(err, "start the "+u.role, "")
		}
	}
	return nil
}

// isOnlyMaster reports whether the configuration knows no master on another host.
func (h *Host) isOnlyMaster(ctx context.Context) bool {
	masters := h.settings.Cluster.Masters
	way, err := daemon.FindWay(ctx, masters[0])
	return len(masters) == 1 && err == nil && way.Here()
}

// startMaster returns when the master serves, which a new one does once it is added to the group.
func (h *Host) startMaster(ctx context.Context, s services, u unit) error {
	if h.settings.Master.Join && !hasEntries(u.dataDir) && h.isOnlyMaster(ctx) {
		return errs.Errorf(errs.NotFound, "the cluster's only master has lost %s", u.dataDir).
			WithHint("run `millrace masters restore BACKUP` first, or give the cluster up by `millrace leave --force`")
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return errs.Wrap(s.start(ctx, u), "start the master", "") })
	g.Go(func() error {
		cl, err := h.dial(ctx)
		if err != nil {
			return err
		}
		add := func() error { return cl.AddMaster(ctx, h.name()) }
		return errors.Join(h.insist(ctx, "add this master to the group; the others must reach its ports at its --address", add, errs.NotFound, errs.Unavailable, errs.Timeout), cl.Close())
	})
	return g.Wait()
}

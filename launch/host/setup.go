package host

import (
	"cmp"
	"context"
	"errors"
	"os"
	"syscall"

	"golang.org/x/sync/errgroup"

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
	var s services = newSystemd(h)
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

// start starts the roles of this host. withMaster is called when its master, if it has one, serves.
func (h *Host) start(ctx context.Context, s services, withMaster func() error) error {
	role := ownRole()
	if err := s.prepare(ctx); err != nil {
		return err
	}
	units := unitsOf(h.settings, role)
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

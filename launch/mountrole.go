package launch

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"millrace/client"
	"millrace/fuse"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// mountSpec is what a FUSE mount is made of.
type mountSpec struct {
	point, root string
	dataDir     string
	options     string // as they were given on the command line
	masters     []string
	http        net.Listener
	alone       bool // the process is for the mount alone, and ends with it
}

// startMount starts the client of a mount and the mount itself, and waits
// until it is mounted.
func (n *node) startMount(ctx context.Context, spec mountSpec) error {
	reg := daemon.NewRegistry(n.settings.Cluster.Instance)
	log := n.log.With("role", "mount")
	limit, err := OpenFilesLimit()
	if err != nil {
		return err
	}
	role := security.Client
	if !spec.alone {
		role = security.Admin // `up` mounts before anybody could have made a grant
	}
	through, err := n.secure(ctx, role, spec.dataDir, reg)
	if err != nil {
		return err
	}
	conf := n.settings.ClientConfig(spec.masters, n.deps.Version, through)
	conf.Name = onThisHost("mount " + spec.point)
	conf.Mount = &client.MountPlace{Point: spec.point, Path: spec.root}
	conf.Mount.Host, _ = os.Hostname() // without one, the masters show its address
	if conf.Descriptors == 0 {
		conf.Descriptors = filesOfMount(limit, !spec.alone)
	}
	c, err := client.Dial(ctx, conf, log, reg)
	if err != nil {
		return err
	}
	cfg := n.settings.FUSE.Config
	cfg.Masters = spec.masters
	m, err := fuse.New(cfg, spec.point, spec.root, fuse.ClientOf(c), log, reg)
	if err != nil {
		return errors.Join(err, c.Close())
	}
	tracer, err := n.tracer(ctx, "mount")
	if err != nil {
		return errors.Join(err, c.Close())
	}
	m.TraceTo(tracer)
	upgrades := &remounts{node: n, mount: m, mountSpec: spec}
	if err := upgrades.prepare(); err != nil {
		return errors.Join(err, c.Close())
	}
	ops := n.opsServer("mount", spec.http, through, reg, func() error {
		select {
		case <-m.Ready():
			return nil
		default:
			return errors.New("not mounted yet")
		}
	})
	n.group.Start(ctx, "FUSE", func(ctx context.Context) error {
		err := n.runMount(ctx, m, c, ops)
		if upgrades.ended(); err != nil || ctx.Err() != nil {
			return err
		}
		if spec.alone {
			n.log.InfoContext(ctx, "unmounted externally; exiting", "mount_point", spec.point)
			return daemon.ErrDone
		}
		again := "millrace mount --background --masters " + strings.Join(spec.masters, ",")
		if spec.options != "" {
			again += " -o " + spec.options
		}
		n.log.WarnContext(ctx, "unmounted externally; the cluster keeps running without this mount", "mount_point", spec.point,
			"mount_again", again+" "+spec.point)
		<-ctx.Done()
		return nil
	})
	bound, release := n.group.Bound(ctx)
	defer release()
	select {
	case <-m.Ready():
		upgrades.start(ctx)
		return nil
	case <-bound.Done():
		return fmt.Errorf("mount %s: %w", spec.point, context.Cause(bound))
	}
}

// runMount runs a mount with its client and HTTP server, until ctx ends or it is unmounted.
// Afterwards its port is free, and none of its files is open.
func (n *node) runMount(ctx context.Context, m *fuse.Mount, c *client.Client, ops *daemon.OpsServer) error {
	needs := daemon.NewGroup(n.log)
	needs.Start(ctx, "mount's client", func(ctx context.Context) error {
		<-ctx.Done()
		return c.Close()
	})
	needs.Start(ctx, "mount HTTP", ops.Run)
	bound, release := needs.Bound(ctx)
	err := m.Run(bound)
	release()
	return errors.Join(err, needs.Wait(bound))
}

// MountPlan is what RunMount is to mount.
type MountPlan struct {
	Point   string // absolute
	Root    string // path of the namespace
	DataDir string // its own, as process.MountDir names it
	// TakeOver continues the mount of the process that has DataDir, which then exits. It needs Deps.Process.
	TakeOver bool
}

// RunMount runs a FUSE mount in this process until ctx ends or somebody unmounts.
func RunMount(ctx context.Context, s *Settings, d Deps, p MountPlan) error {
	n, err := newNode(s, d)
	if err != nil {
		return err
	}
	relaxTimers()
	if checks := d.Process.Checking() != 0; checks || p.TakeOver && n.resources.mount() == nil {
		if err := n.findRoot(ctx, p.Root); err != nil {
			return err
		} else if checks {
			return n.passCheck(p.DataDir)
		}
		if err := d.Process.Take(ctx, p.DataDir); err != nil {
			return errs.Wrap(err, "take over", p.Point)
		}
	}
	if err := n.lock(p.DataDir, "another mount point"); err != nil {
		return n.fail(ctx, err)
	}
	spec := mountSpec{point: p.Point, root: p.Root, dataDir: p.DataDir, masters: s.Cluster.Masters, alone: true}
	if spec.http, err = n.listen(ctx, mountRole, "http", tcp("the mount's HTTP", s.FUSE.HTTPListen, "--http-listen", "fuse.http_listen")); err != nil {
		return n.fail(ctx, err)
	}
	if err := n.addresses.Write(p.DataDir); err != nil {
		return n.fail(ctx, err)
	}
	if err := n.startMount(ctx, spec); err != nil {
		return n.fail(ctx, err)
	}
	if err := n.notifyParent(); err != nil {
		return n.fail(ctx, err)
	}
	n.notify(ctx, daemon.Ready)
	return n.finish(ctx)
}

// findRoot fails if a successor with these settings could not ask the masters about it.
func (n *node) findRoot(ctx context.Context, root string) error {
	return n.withClient(ctx, security.Client, n.settings.Cluster.Masters, func(c *client.Client) error {
		_, err := c.Stat(ctx, root, client.StatOptions{})
		if errors.Is(err, errs.NotFound) {
			return nil
		}
		return err
	})
}

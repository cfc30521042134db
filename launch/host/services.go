package host

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/upgrade"
	"millrace/launch"
	"millrace/launch/internal/supervisor"
	"millrace/launch/process"
)

// The roles that are no roles of certificates.
const (
	roleAgent = "agent"
	roleMount = "mount"
)

// unit is one process of a host.
type unit struct {
	role    string   // the command
	args    []string // after it
	http    string   // the address of its /readyz
	dataDir string   // that it locks
	section any      // its own part of the settings
}

// unitsOf returns the processes of a host, in the order of their start.
func unitsOf(s *launch.Settings, role security.Role) (all []unit) {
	add := func(u unit, section any) {
		u.args, u.section = append([]string{"--config", ConfigFile}, u.args...), []any{section, s.Security}
		all = append(all, u)
	}
	if master := s.Master; role == security.Master {
		master.Join = true // Init sets it while the master runs, for later starts
		add(unit{role: "master", http: s.Master.HTTPListen, dataDir: s.Master.DataDir}, master)
	}
	all = append(all, unit{role: roleAgent})
	if role != security.Client {
		add(unit{role: "worker", http: s.Worker.HTTPListen, dataDir: s.Worker.DataDir}, s.Worker)
	}
	add(unit{role: "gateway", http: s.Gateway.HTTPListen, dataDir: s.Gateway.DataDir}, s.Gateway)
	if point := s.FUSE.MountPoint; point != "" {
		add(unit{role: roleMount, args: []string{"-o", "allow_other", point}, http: s.FUSE.HTTPListen, dataDir: mountDir(s)}, s.FUSE)
	}
	return all
}

// services keep the processes of a host running.
type services interface {
	// prepare makes what the processes need, but may not make themselves.
	prepare(ctx context.Context) error
	// start returns when the process is ready.
	start(ctx context.Context, u unit) error
	// wait follows the last start, or the step that has failed, and returns when the command may end.
	wait(ctx context.Context, failed error) error
}

// dataDirs returns where the master and the worker may keep data.
func (h *Host) dataDirs() []string {
	s := h.settings
	dirs := append([]string{s.Master.DataDir, s.Worker.DataDir, s.Worker.DurableDir}, s.Worker.ExtraDurableDirs...)
	for _, t := range s.Worker.Tiers {
		dirs = append(dirs, t.Dir)
	}
	return slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" })
}

func inStateDir(dir string) bool { return strings.HasPrefix(filepath.Clean(dir), stateDir+"/") }

// outerDirs returns those of dataDirs that the roles may be unable to make themselves.
func (h *Host) outerDirs() []string { return slices.DeleteFunc(h.dataDirs(), inStateDir) }

// makeDirs makes outerDirs and the mount point.
func (h *Host) makeDirs() error {
	if point := h.settings.FUSE.MountPoint; point != "" {
		_ = os.MkdirAll(point, 0o755) // it fails on a dead mount, which the next one replaces; that reports all else
	}
	for _, dir := range h.outerDirs() {
		if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.MkdirAll(dir, 0o700)); err != nil { // the roles' user passes through
			return err
		}
	}
	return nil
}

// children runs the processes below this one.
type children struct {
	h     *Host
	group *daemon.Group
	logs  *supervisor.Output
}

func newChildren(h *Host) children {
	return children{h, daemon.NewGroup(h.Log), &supervisor.Output{W: h.Output}}
}

func (c children) prepare(context.Context) error {
	if exists(unitFile(roleAgent)) && hasSystemd() {
		return errs.Errorf(errs.Busy, "systemd runs the roles of this host").WithHint("leave out --foreground")
	}
	return errors.Join(c.h.makeDirs(), os.MkdirAll(filepath.Dir(c.h.settings.Gateway.UnixSocket), 0o755)) // for all users' programs
}

func (c children) start(ctx context.Context, u unit) error {
	if u.role == roleAgent {
		c.group.Start(ctx, u.role, (&Host{Deps: c.h.Deps}).Agent)
		return nil
	}
	exe, err := upgrade.Executable()
	if err = cmp.Or(err, c.h.awaitEnd(ctx, u)); err != nil {
		return err
	}
	p := &supervisor.Process{
		Name: u.role, Exe: exe, Args: append([]string{u.role}, u.args...), Environ: c.h.Environ.ForChild(),
		HTTP: u.http, Output: c.logs.For(u.role), Log: c.h.Log,
	}
	c.group.Start(ctx, u.role, p.Run)
	ctx, release := c.group.Bound(ctx)
	defer release()
	if c.h.insist(ctx, "start the "+u.role, func() error { return notReady(p.Ready()) }, errs.Unavailable) != nil { //nolint:contextcheck // it has a timeout
		return context.Cause(ctx)
	}
	return nil
}

func notReady(err error) error {
	if err == nil {
		return nil
	}
	return errs.E(errs.Unavailable, "", "", err)
}

func (c children) wait(ctx context.Context, failed error) error {
	if failed != nil && ctx.Err() == nil {
		c.group.Fail(failed)
	}
	return cmp.Or(c.group.Wait(ctx), failed)
}

// awaitEnd waits until no process runs a unit: the children of a killed command take a moment to stop.
func (h *Host) awaitEnd(ctx context.Context, u unit) error {
	return h.insist(ctx, "see the last "+u.role+" end", func() error {
		if u.dataDir == "" || !exists(filepath.Join(u.dataDir, daemon.LockFile)) {
			return nil
		}
		lock, err := daemon.LockDir(u.dataDir, "another configuration")
		if err != nil {
			return err
		}
		return lock.Close()
	}, errs.Busy)
}

func mountDir(s *launch.Settings) string { return process.MountDir(s.FUSE.DataDir, s.FUSE.MountPoint) }

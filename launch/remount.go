package launch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"millrace/client"
	"millrace/fuse"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/protocol"
	"millrace/internal/security"
	"millrace/internal/session"
	"millrace/internal/upgrade"
)

// How long a successor may take. That of a mount leaves the old binary time to renew the session.
const mountSuccessorTimeout, upSuccessorTimeout = session.Lease / 2, 5 * startTimeout

// BeginProcess returns Deps.Process for a program with that command line. The program calls its Revert before it exits.
func BeginProcess(ctx context.Context, argv []string, environ Environ) (*upgrade.Process, error) {
	return upgrade.Begin(ctx, argv, environ, readyFDEnv)
}

// Remount has the process of a mount continue with another binary. It returns the version of that, and for how long
// programs have waited. options are mount options that must be in effect.
func Remount(ctx context.Context, point, binary, options string) (version string, pause time.Duration, err error) {
	defer func() { err = errs.Wrap(err, "remount", point) }()
	place, ok := fuse.Lookup(point)
	if !ok {
		return "", 0, errs.Errorf(errs.NotFound, "no mount of Millrace is here")
	}
	if at, ok := fuse.Lookup(binary); ok && at.MountPoint == place.MountPoint {
		return "", 0, errs.Errorf(errs.Invalid, "%s is on that mount", binary).WithHint("copy it to a local disk")
	}
	dir, err := fuse.DataDirOf(place.MountPoint)
	if err != nil {
		return "", 0, err
	}
	c, err := upgrade.Dial(dir, place.UID)
	if err != nil {
		return "", 0, err
	}
	defer c.Close()
	o, err := c.Ask(ctx, upgrade.Request{Binary: binary, Options: options})
	return o.Version, o.Pause, err
}

// checkHandover refuses to pass a mount between two protocol numbers. Its state has the format of its number,
// and its cluster would refuse the successor.
func checkHandover(running, successor protocol.Peer) error {
	if running.Number == successor.Number {
		return nil
	}
	return errs.Errorf(errs.Incompatible, "the mount speaks %v, and the new binary %v", running, successor).
		WithHint("unmount it, upgrade the cluster, and mount it again")
}

// checkPredecessor fails in a process that was started as a check by one of another protocol number.
func checkPredecessor(p *upgrade.Process) error {
	if p.Checking() == 0 {
		return nil
	}
	return checkHandover(protocol.Peer{Number: p.Checking()}, protocol.Own())
}

// passCheck ends a process that was started as a check. It looks for what would fail the old binary too.
func (n *node) passCheck(dataDir string, roles ...security.Role) error {
	var err error
	if daemon.Running(dataDir) == nil {
		err = errs.Errorf(errs.Invalid, "the data directory has changed to %s", dataDir)
	}
	for _, role := range roles {
		_, failed := security.Open(n.settings.Security, role, slog.New(slog.DiscardHandler))
		err = cmp.Or(err, failed)
	}
	if err != nil {
		return err
	}
	return upgrade.PassCheck()
}

// keepSession keeps the locks and open files of a suspended mount, if any, until stop is called: the roles
// of `up` may take long to stop and to start.
func (n *node) keepSession(ctx context.Context, masters []string, files []*os.File) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var keeping sync.WaitGroup
	if files != nil {
		keeping.Go(func() { // after a failure, the mount's own start says why
			_ = n.withClient(ctx, security.Admin, masters, func(cl *client.Client) error { return fuse.KeepSession(ctx, cl, files) })
		})
	}
	return func() {
		cancel()
		keeping.Wait()
	}
}

// withClient calls do with a client of its own.
func (n *node) withClient(ctx context.Context, role security.Role, masters []string, do func(*client.Client) error) error {
	quiet := slog.New(slog.DiscardHandler)
	through, err := security.Open(n.settings.Security, role, quiet)
	if err != nil {
		return err
	}
	c, err := client.Dial(ctx, n.settings.ClientConfig(masters, n.deps.Version, through), quiet, nil)
	if err != nil {
		return err
	}
	return errors.Join(do(c), c.Close())
}

// remounts is the part of a mount's process that takes over from a predecessor, and gives way to a successor.
type remounts struct {
	*node
	mountSpec

	mount     *fuse.Mount
	resumed   func(version string) upgrade.Outcome // nil without a predecessor
	suspended atomic.Bool
}

// prepare comes before the mount runs.
func (r *remounts) prepare() (err error) {
	if r.deps.Process == nil {
		return nil
	}
	if files := r.resources.mount(); files != nil {
		r.mount.Resume(files, func() (err error) {
			r.resumed, err = r.deps.Process.Commit(mountFiles)
			return err
		})
	}
	if r.deps.Process.Supervised() {
		r.mount.SurviveCrashes(r.deposit)
	}
	r.dataDir, err = filepath.Abs(r.dataDir)
	r.mount.Advertise(r.dataDir)
	return err
}

// start comes when the mount is ready. signaled ends when the process is to stop.
func (r *remounts) start(signaled context.Context) {
	if r.deps.Process == nil {
		return
	}
	l, err := upgrade.Listen(r.dataDir)
	if r.resumed != nil {
		if o := r.resumed(r.deps.Version); o.Error != "" {
			r.log.ErrorContext(signaled, "the mount continues after a failure", "error", o.Error, "pause", o.Pause)
		} else {
			r.log.InfoContext(signaled, "took the mount over", "version", o.Version, "pause", o.Pause)
		}
	}
	if err != nil {
		r.log.WarnContext(signaled, "millrace remount will not work for this mount", "error", err)
		return
	}
	r.group.Start(signaled, "remount", func(ctx context.Context) error { return r.serve(ctx, signaled, l) })
}

func (r *remounts) serve(ctx, signaled context.Context, l *upgrade.Listener) error {
	var s upgrade.State
	var binary string
	from := l.Serve(ctx, func(from *upgrade.Conn, request upgrade.Request) (err error) {
		binary = request.Binary
		if s, err = r.suspend(ctx, from, request); err != nil {
			s.Files.Close()
			r.log.WarnContext(ctx, "an upgrade was refused", "error", err)
		}
		return err
	})
	replace := func() error { return r.deps.Process.Exec(signaled, binary, s) }
	switch {
	case from == nil:
		return nil
	case binary == "":
		return cmp.Or(r.deps.Process.Give(signaled, from, s, lockFiles, mountFiles), daemon.ErrDone)
	case r.alone: // nothing else has to stop in order
		return replace()
	default:
		stop := r.keepSession(context.WithoutCancel(ctx), r.masters, s.Files[mountFiles])
		r.replace.Store(new(func() error {
			stop()
			return replace()
		}))
		return daemon.ErrDone
	}
}

// suspend returns the state for the successor that a request names, if that can take over.
func (r *remounts) suspend(ctx context.Context, from *upgrade.Conn, request upgrade.Request) (s upgrade.State, err error) {
	switch err = r.mount.CheckOptions(request.Options); {
	case err != nil:
	case request.Binary != "":
		err = r.deps.Process.Check(ctx, request.Binary)
	case r.alone:
		err = checkHandover(protocol.Own(), protocol.Peer{Number: cmp.Or(request.Protocol, protocol.Unnumbered)})
	default:
		err = errs.Errorf(errs.Unsupported, "the mount is a part of `millrace up`")
	}
	if err != nil {
		return s, err
	}
	if s, err = r.newState(from); err != nil {
		return s, err
	}
	if s.Files[mountFiles], s.Paused, err = r.mount.Suspend(ctx); err != nil {
		return s, err
	}
	r.suspended.Store(true)
	if err := r.deps.Process.Deposit(s); err != nil {
		r.log.WarnContext(ctx, "if the new binary crashes at its start, writers will get errors", "error", err)
	}
	return s, nil
}

// newState returns what a successor needs beside the mount. from may be nil.
func (r *remounts) newState(from *upgrade.Conn) (s upgrade.State, err error) {
	if nspath.Within(cmp.Or(r.deps.Environ.Get("PWD"), "/"), r.point) { // its os.Getwd would wait for the mount
		return s, errs.Errorf(errs.Unsupported, "its process was started in the mount point").WithHint("unmount it, and mount it from another directory")
	}
	if s = (upgrade.State{Notes: r.resources.notes, Timeout: upSuccessorTimeout}); r.alone {
		s.Timeout = mountSuccessorTimeout
	}
	if s.Files, err = upgrade.Prepare(from); err == nil {
		err = r.resources.copyTo(s.Files)
	}
	return s, err
}

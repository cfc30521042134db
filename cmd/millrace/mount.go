package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"millrace/fuse"
	"millrace/internal/nspath"
	"millrace/launch"
	"millrace/launch/process"
)

func newMountCommand(a *app) *cobra.Command {
	bind := bindings{"data-dir": "fuse.data_dir", "http-listen": "fuse.http_listen"}
	var options, root string
	var background, unlessMounted, takeOver, scoped bool
	c := &cobra.Command{
		Use:   "mount MOUNTPOINT",
		Short: "Mount the namespace on a local directory with FUSE",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !background && a.process.NeedsSupervisor(a.args) {
				return a.supervise(cmd.Context(), false)
			}
			s, _, err := a.settings(cmd, bind)
			if err != nil {
				return err
			}
			if s.FUSE.Config, err = fuse.ParseOptions(s.FUSE.Config, options); err != nil {
				return usageError{err}
			}
			if !strings.HasPrefix(root, "/") {
				return usagef("--path %q: want a path of the namespace, starting with a slash", root)
			}
			if scoped {
				s.Security.Scope = nspath.Clean(root)
			}
			if err := s.NeedDirs("fuse"); err != nil {
				return err
			}
			point, err := launch.Absolute(args[0])
			if err != nil {
				return err
			}
			dir := process.MountDir(s.FUSE.DataDir, point)
			if background && unlessMounted {
				if done, err := isMounted(cmd.Context(), a, s, point, nspath.Clean(root)); done || err != nil {
					return err
				}
			}
			if background {
				return startInBackground(cmd.Context(), a, "mounted on "+point+" by", dir)
			}
			return launch.RunMount(cmd.Context(), s, a.deps(s), launch.MountPlan{Point: point, Root: nspath.Clean(root), DataDir: dir, TakeOver: takeOver})
		},
	}
	f := c.Flags()
	f.StringVar(&root, "path", "/", "`PATH` in the namespace to mount")
	f.StringVarP(&options, "options", "o", "", "mount `OPTIONS`, separated by commas: ro, rw, hard, allow_other, uid=, gid=, umask=, file_mode=, dir_mode=, noacl, noexec, list_xattrs, passthrough=auto|off, no_open, read_ahead=, locks=cluster|local, nonempty")
	f.BoolVar(&background, "background", false, "keep running in the background, and return once mounted")
	f.BoolVar(&unlessMounted, "unless-mounted", false, "with --background: succeed if the same path of the same cluster is already mounted there")
	f.BoolVar(&takeOver, "take-over", false, "continue the mount of another process, as the CSI mounter does")
	f.Lookup("take-over").Hidden = true
	f.BoolVar(&scoped, "scoped", false, "make no symbolic link that the cluster would follow out of --path, as in CSI volumes")
	f.Lookup("scoped").Hidden = true
	f.String("data-dir", "", "`DIR` for lock files, addresses and logs")
	f.String("http-listen", "", "`HOST:PORT` of /metrics, /healthz, /readyz and /debug/pprof")
	return c
}

// supervise leaves the command to a child. It reads no configuration, which may be a pipe.
func (a *app) supervise(ctx context.Context, withRoles bool) error {
	status, err := launch.Supervise(ctx, launch.Deps{Process: a.process, Environ: a.environ, Output: a.stderr}, withRoles)
	if err == nil && status != exitOK {
		return exitError(status)
	}
	return err
}

// isMounted reports whether a path of a cluster is mounted at a mount point and
// answers. What else is there is found when it is mounted on.
func isMounted(ctx context.Context, a *app, s *launch.Settings, point, root string) (bool, error) {
	m, err := fuse.New(s.FUSE.Config, point, root, nil, a.logger(s), nil)
	if err != nil {
		return false, err
	}
	if err := m.Check(ctx); !errors.Is(err, fuse.ErrMounted) {
		return false, nil // what else is wrong there the mount itself will say
	}
	place, ok := fuse.Lookup(point)
	known := func(master string) bool { return slices.Contains(s.Cluster.Masters, master) }
	if !ok || place.Path != root || !slices.ContainsFunc(place.Masters, known) {
		return false, nil
	}
	_, err = fmt.Fprintf(a.stderr, "%s is mounted on %s already\n", root, point)
	return true, err
}

// startInBackground starts this program again, without --background, and says what it
// is once it is ready. If it fails, what it logged is shown.
func startInBackground(ctx context.Context, a *app, what, dir string) error {
	b, err := launch.StartBackground(ctx, a.environ, dir, withoutBackground(a.args))
	if failed, ok := errors.AsType[*launch.FailedError](err); ok {
		_, _ = a.stderr.Write(failed.Said)
		return errReported
	}
	a.warnAll(b.Warnings)
	if b.PID > 0 {
		_, _ = fmt.Fprintf(a.stderr, "%s process %d, which logs to %s\n", what, b.PID, b.LogFile)
	}
	return err
}

func withoutBackground(args []string) []string {
	var list []string
	for _, arg := range args {
		if arg != "--background" && !strings.HasPrefix(arg, "--background=") {
			list = append(list, arg)
		}
	}
	return list
}

package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/fuse"
	"millrace/gateway/health"
	"millrace/internal/config"
	"millrace/internal/errs"
	"millrace/internal/logging"
	"millrace/internal/nspath"
	"millrace/internal/size"
	"millrace/internal/upgrade"
	"millrace/launch"
	"millrace/launch/host"
)

// app is what all commands share: the output, the settings, the log, and the connection to
// the cluster. Code that only prints takes the printer alone.
type app struct {
	*printer

	environ launch.Environ
	args    []string // of the command line
	process *upgrade.Process

	configFile  string // empty: none
	configData  []byte
	foundConfig bool // the user did not name it

	defaultMasters bool         // the user did not say where the masters are
	log            *logging.Log // nil until something logs
}

// bindings say which flags of a command set which keys.
type bindings map[string]string

// settings composes the configuration of a command: defaults, file,
// environment, and the flags that bind names.
func (a *app) settings(cmd *cobra.Command, bind bindings) (*launch.Settings, *config.Loaded, error) {
	src, err := a.sources(cmd)
	if err != nil {
		return nil, nil, err
	}
	src.Flags = map[string]config.Flag{}
	enter := func(flag, path string) {
		if f := cmd.Flags().Lookup(flag); f != nil && f.Changed {
			src.Flags[path] = config.Flag{Name: "--" + flag, Text: f.Value.String()}
		}
	}
	enter("masters", "cluster.masters")
	enter("log-level", "cluster.log_level")
	enter("log-format", "cluster.log_format")
	for flag, path := range bind {
		enter(flag, path)
	}
	return launch.Load(src)
}

// sources reads the configuration file: the one that the user names, or that of a joined host.
func (a *app) sources(cmd *cobra.Command) (src config.Sources, err error) {
	src = launch.Sources(a.environ)
	src.File = cmp.Or(cmd.Flag("config").Value.String(), a.environ.Get("MILLRACE_CONFIG"))
	// `up` is a cluster of its own, and other users have their own credentials for masters that they name.
	root := os.Geteuid() == 0
	apart := cmd.Name() == "up" || !root && (cmd.Flag("masters").Changed || a.environ.Get("MILLRACE_MASTERS") != "")
	if _, err := os.Stat(host.ConfigFile); err == nil && src.File == "" && !apart {
		src.File, a.foundConfig = host.ConfigFile, true
	}
	if src.File == "" {
		return src, nil
	}
	if src.Data, err = a.process.ReadConfig(src.File); err != nil {
		return src, errs.Wrap(err, "read configuration", src.File)
	}
	a.configFile, a.configData = src.File, src.Data
	if a.foundConfig && !root {
		err = host.ForUser(&src)
	}
	return src, err
}

// logger writes to stderr at the level and in the format of the settings.
func (a *app) logger(s *launch.Settings) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(s.Cluster.LogLevel)); err != nil {
		level = slog.LevelInfo // Validate has refused it
	}
	if a.log == nil {
		a.log = logging.New(a.stderr, s.Cluster.LogFormat, level)
	}
	return a.log.Logger()
}

// deps returns the dependencies of the roles in this process.
func (a *app) deps(s *launch.Settings) launch.Deps {
	log := a.logger(s)
	return launch.Deps{Log: log, LogControl: a.log, Version: build().Version, Environ: a.environ, Output: a.stderr, Process: a.process}
}

// toolRetryFor is how long a command retries while no leader answers: longer than an election
// takes, and shorter than a mount would.
const toolRetryFor = size.Duration(5 * time.Second)

// connect dials the masters. It replaces each of args by its path in the namespace. A path in a
// local FUSE mount also selects the cluster, unless the user has configured one.
func (a *app) connect(cmd *cobra.Command, args ...*string) (*client.Client, error) {
	return a.dial(cmd, false, args)
}

// connectToChange is connect for commands that change files. It refuses a path below a mount
// of another cluster than the one that it dials, where the same path is another file.
func (a *app) connectToChange(cmd *cobra.Command, args ...*string) (*client.Client, error) {
	return a.dial(cmd, true, args)
}

func (a *app) dial(cmd *cobra.Command, toChange bool, args []*string) (*client.Client, error) {
	s, loaded, err := a.settings(cmd, nil)
	if err != nil {
		return nil, err
	}
	mastersGiven := loaded.Origin("cluster.masters") != ""
	a.defaultMasters = !mastersGiven
	dialed := func(master string) bool { return slices.Contains(s.Cluster.Masters, master) }
	for _, arg := range args {
		place, ok := fuse.Lookup(*arg)
		switch {
		case !ok && !strings.HasPrefix(*arg, "/"):
			return nil, usagef("%q is neither a path of the namespace (which must start with a slash) nor in a FUSE mount", *arg)
		case !ok:
			place.Path = nspath.Clean(*arg)
		case toChange && leavesALink(*arg):
			return nil, usagef("%q has \"..\" after a symbolic link: give the path without \"..\"", *arg)
		case len(place.Masters) == 0:
		case (toChange || a.foundConfig) && !a.defaultMasters && !slices.ContainsFunc(place.Masters, dialed):
			return nil, usagef("%q is in a mount of the masters %s, but this command goes to %s; if that is the same cluster, give the path %q",
				*arg, strings.Join(place.Masters, ","), strings.Join(s.Cluster.Masters, ","), place.Path)
		case !mastersGiven:
			s.Cluster.Masters, a.defaultMasters = place.Masters, false
		}
		*arg = place.Path
	}
	// A command reports errors itself, so the client does not log by default.
	log := slog.New(slog.DiscardHandler)
	if loaded.Origin("cluster.log_level") != "" {
		log = a.logger(s)
	}
	if loaded.Origin("client.retry_for") == "" {
		s.Client.WriteRetryFor = s.Client.RetryFor               // an upload outlasts the restart of its worker
		s.Client.RetryFor = min(s.Client.RetryFor, toolRetryFor) // somebody is waiting at a prompt
	}
	through, err := s.ToolSecurity(log)
	if err != nil {
		return nil, err
	}
	a.warn(through.Warnings()...)
	return client.Dial(cmd.Context(), s.ClientConfig(s.Cluster.Masters, build().Version, through), log, nil)
}

// mastersHint returns advice for an unreachable cluster, if the user did not configure any masters
// and none listens at the default address.
func (a *app) mastersHint(ctx context.Context, err error) string {
	kind := errs.KindOf(err)
	if !a.defaultMasters || kind != errs.Unavailable && kind != errs.Timeout || health.Reach(ctx, "tcp", launch.DefaultSettings().Cluster.Masters[0]) == nil {
		return ""
	}
	return " (no masters are configured: set --masters, MILLRACE_MASTERS or --config)"
}

// pathArgs returns pointers to all args, for connect.
func pathArgs(args []string) []*string {
	list := make([]*string, len(args))
	for i := range args {
		list[i] = &args[i]
	}
	return list
}

// withClient returns a RunE that calls do with a connected client. paths are the indexes of the
// arguments that are paths.
func (a *app) withClient(do func(context.Context, *printer, *client.Client, []string) error, paths ...int) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		var list []*string
		for _, i := range paths {
			list = append(list, &args[i])
		}
		cl, err := a.connect(cmd, list...)
		if err != nil {
			return err
		}
		return errors.Join(do(cmd.Context(), a.printer, cl, args), cl.Close())
	}
}

// forEachPath connects and calls do for each path. It goes on after a failure.
func (a *app) forEachPath(cmd *cobra.Command, paths []string, do func(cl *client.Client, f *failures, p string) error) error {
	cl, err := a.connect(cmd, pathArgs(paths)...)
	if err != nil {
		return err
	}
	f := a.failures()
	f.each(cmd.Context(), cl, paths, func(p string) error { return do(cl, f, p) })
	f.add(cl.Close())
	return f.end()
}

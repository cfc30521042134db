package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/internal/errs"
	"millrace/internal/redact"
	"millrace/internal/size"
	"millrace/launch"
)

func newDebugCommand(a *app) *cobra.Command {
	r := &bugReport{app: a, cpu: size.Duration(5 * time.Second)}
	c := &cobra.Command{
		Use:   "debug [FILE]",
		Short: "Collect configuration, logs, metrics and profiles into an archive for a bug report",
		Long: `Collect configuration, logs, metrics and profiles into an archive for a bug report.

FILE is millrace-debug-TIME.tar.gz by default; "-" is standard output. Secrets are
removed, but names of files, buckets and hosts are not. Anything unavailable is listed
in missing.txt, and does not make the command fail.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if r.cpu != 0 && (r.cpu.Std() < time.Second || r.cpu.Std() > 2*time.Minute) {
				return usagef("--cpu-profile %v: want 0s, or 1s to 2m", r.cpu)
			}
			name := "millrace-debug-" + time.Now().Format("20060102-150405") + ".tar.gz"
			if len(args) > 0 {
				name = args[0]
			}
			switch {
			case name != "-":
				return r.writeFile(cmd, name)
			case isTerminal(a.stdout):
				return usagef("standard output is a terminal: redirect it, or name a file")
			default:
				return r.write(cmd, a.stdout)
			}
		},
	}
	r.survey.flags(c.Flags())
	c.Flags().Var(&r.cpu, "cpu-profile", "length of each process's CPU profile; 0s for none")
	return c
}

// bugReport is one run of `millrace debug`.
type bugReport struct {
	app     *app
	cpu     size.Duration
	survey  survey
	config  string // the file, if one was named
	archive *debugArchive
}

func (r *bugReport) writeFile(cmd *cobra.Command, name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return errs.E(errs.KindOf(err), "create", name, errors.Unwrap(err)).WithHint("name another file")
	}
	if err := errors.Join(r.write(cmd, f), f.Close()); err != nil {
		return errs.Wrap(errors.Join(err, os.Remove(name)), "write", name)
	}
	_, err = fmt.Fprintln(r.app.stdout, name)
	return err
}

// write collects what it can: a report is needed most when things are broken.
func (r *bugReport) write(cmd *cobra.Command, to io.Writer) error {
	ctx, v := cmd.Context(), &r.survey
	s, loaded, err := r.app.settings(cmd, nil)
	if err != nil {
		// The mistakes may quote a secret that was put into the file, so they stay out of the archive.
		return fmt.Errorf("%w\ncorrect the configuration, or leave it out and use --masters and --data-dir", err)
	}
	r.config = r.app.configFile
	var insecure error
	if v.through, insecure = s.ToolSecurity(slog.New(slog.DiscardHandler)); insecure == nil {
		v.find(ctx, s, loaded.Origin("cluster.masters") != "")
	} else {
		v.findDirs(s, false)
	}
	fmt.Fprintf(r.app.stderr, "collecting from this host and %s\n", plural(int64(len(v.servers)), "running role", "running roles"))
	r.archive = newDebugArchive(to, r.secrets(s))
	r.archive.miss("the cluster", cmp.Or(insecure, v.clusterErr))
	r.collect(ctx)
	if err := errors.Join(ctx.Err(), r.archive.finish()); err != nil {
		return err
	}
	for _, line := range r.archive.missing {
		r.app.warn(errors.New("not collected: " + line))
	}
	fmt.Fprintln(r.app.stderr, "Secrets were removed. Names of files, buckets and hosts were not: review the archive before you share it.")
	return nil
}

// secrets returns those that this host knows, with those that options of under-stores name.
func (r *bugReport) secrets(s *launch.Settings) *redact.Secrets {
	secrets := s.Secrets(r.app.environ)
	if r.survey.status == nil {
		return secrets
	}
	for _, m := range r.survey.status.UFS {
		for option, value := range m.Options {
			switch {
			case strings.HasSuffix(option, "_env"):
				secrets.Add(r.app.environ.Get(value))
			case strings.HasSuffix(option, "_file"):
				secrets.AddFile(value)
			}
		}
	}
	return secrets
}

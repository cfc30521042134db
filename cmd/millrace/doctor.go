package main

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"millrace/fuse"
	"millrace/gateway/health"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch"
)

// doctorPatience bounds each question that the doctor asks over the network.
const doctorPatience = health.Patience

// doctor collects what the checks find.
type doctor struct {
	app      *app
	settings *launch.Settings
	security security.Transport
	dataDirs []string // whose addresses.json say where processes of this host answer
	told     bool     // the user said where the masters are
	uid      int      // of the user

	findings health.Findings
}

func (a *app) doctorCommand() *cobra.Command {
	d := &doctor{app: a, uid: os.Geteuid()}
	c := &cobra.Command{
		Use:   "doctor",
		Short: "Check this host and the cluster, and say what to do",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			d.checkConfiguration(cmd)
			d.examine(cmd.Context())
			if err := d.print(); err != nil {
				return err
			}
			if d.worst() == health.Problem {
				return errTold
			}
			return nil
		},
	}
	c.Flags().StringArrayVar(&d.dataDirs, "data-dir", nil, "data `DIR` of an `up` on this host, beside those of the configuration; may be repeated")
	a.outputFlag(c.Flags())
	return c
}

// examine runs all checks but that of the configuration.
func (d *doctor) examine(ctx context.Context) {
	// The cluster is asked first, since it knows which caches are in use, and shown after the host.
	first := len(d.findings)
	d.checkSecurity()
	workers := d.checkCluster(ctx)
	cluster := slices.Clone(d.findings[first:])
	d.findings = d.findings[:first]

	places, err := fuse.Places()
	d.checkMounting(places)
	d.checkOpenFiles(d.checkCaches(ctx, workers))
	d.checkSharedMemory()
	d.findings = append(d.findings, cluster...)
	if err != nil {
		d.problem("mounts", err.Error(), "")
		return
	}
	d.checkMounts(ctx, places)
}

// checkConfiguration reads the settings; with a mistake in them, the other
// checks go on with the defaults.
func (d *doctor) checkConfiguration(cmd *cobra.Command) {
	settings, loaded, err := d.app.settings(cmd, nil)
	if err != nil {
		d.problem("configuration", err.Error(), "correct it; millrace config check FILE names every mistake")
		d.settings = launch.DefaultSettings()
		return
	}
	d.settings, d.told = settings, loaded.Origin("cluster.masters") != ""
	changed := 0
	for _, k := range loaded.Keys() {
		if loaded.Origin(k.Path) != "" {
			changed++
		}
	}
	d.ok("configuration", "valid; keys that are not at their defaults: %d", changed)
	if err := settings.Doubts(cmd.Context()); err != nil {
		d.warn("this host's configuration", err.Error(), "put the one here that is for this host, or correct it")
	}
}

// print writes the findings.
func (d *doctor) print() error {
	if d.app.output == "json" {
		return d.app.json(d.findings)
	}
	t := d.app.table("STATE", "CHECK", "FOUND")
	for _, f := range d.findings {
		t.row(f.State, f.Check, f.Detail)
		if f.Advice != "" {
			t.row("", "", "-> "+f.Advice)
		}
	}
	return t.flush()
}

// worst returns the worst state that was found.
func (d *doctor) worst() string {
	worst := health.OK
	for _, f := range d.findings {
		if f.State == health.Problem || worst == health.OK {
			worst = f.State
		}
		if worst == health.Problem {
			break
		}
	}
	return worst
}

func (d *doctor) ok(check, format string, args ...any) {
	d.findings.OK(check, format, args...)
}

func (d *doctor) warn(check, detail, advice string) {
	d.findings.Warn(check, detail, advice)
}

func (d *doctor) problem(check, detail, advice string) {
	d.findings.Problem(check, detail, advice)
}

// hintOf is the advice that an error brings, or else.
func hintOf(err error, otherwise string) string {
	if named, ok := errors.AsType[*errs.Error](err); ok && named.Hint != "" {
		return named.Hint
	}
	return otherwise
}

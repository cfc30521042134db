package main

import (
	"github.com/spf13/cobra"

	"millrace/cmd/millrace/internal/doctor"
	"millrace/gateway/health"
)

func newDoctorCommand(a *app) *cobra.Command {
	in := doctor.Input{Environ: a.environ}
	c := &cobra.Command{
		Use:   "doctor",
		Short: "Check this host and the cluster, and suggest fixes",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in.Settings, in.Loaded, in.SettingsErr = a.settings(cmd, nil)
			in.Version = build().Version
			findings := doctor.Run(cmd.Context(), in)
			if err := printFindings(a.printer, findings); err != nil {
				return err
			}
			if doctor.Worst(findings) == health.Problem {
				return errReported
			}
			return nil
		},
	}
	c.Flags().StringArrayVar(&in.DataDirs, "data-dir", nil, "data `DIR` of a local \"millrace up\", in addition to the configured ones; may be repeated")
	a.outputFlag(c.Flags())
	return c
}

func printFindings(out *printer, findings health.Findings) error {
	if out.output == "json" {
		return out.json(findings)
	}
	t := out.table("STATE", "CHECK", "FOUND")
	for _, f := range findings {
		t.row(f.State, f.Check, f.Detail)
		if f.Advice != "" {
			t.row("", "", "-> "+f.Advice)
		}
	}
	return t.flush()
}

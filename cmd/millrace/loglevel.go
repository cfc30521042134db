package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"millrace/internal/logging"
	"millrace/internal/size"
)

func newLogLevelCommand(a *app) *cobra.Command {
	var v survey
	var period size.Duration
	levels := []string{"debug", "info", "warn", "error"}
	c := &cobra.Command{
		Use:   "log-level [LEVEL]",
		Short: "Show or change the log level of running processes",
		Long: `Show or change the log level of running processes: debug, info, warn or error.

It applies to the cluster's masters and workers, and to the mounts and gateways of this
host. A restart resets a process to its configured level.`,
		Example:   "  millrace log-level debug --only worker --for 10m",
		Args:      cobra.MaximumNArgs(1),
		ValidArgs: levels,
		RunE: func(cmd *cobra.Command, args []string) error {
			method, page := http.MethodGet, "/debug/log-level"
			switch {
			case len(args) == 0 && period != 0:
				return usagef("--for needs a LEVEL")
			case len(args) == 0:
			case !slices.Contains(levels, args[0]):
				return usagef("level %q: want debug, info, warn or error", args[0])
			default:
				method, page = http.MethodPut, page+"?"+url.Values{"level": args, "for": {period.Std().String()}}.Encode()
			}
			s, loaded, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			if v.through, err = s.ToolSecurity(slog.New(slog.DiscardHandler)); err != nil {
				return err
			}
			v.find(cmd.Context(), s, loaded.Origin("cluster.masters") != "")
			if len(v.servers) == 0 {
				return cmp.Or(v.clusterErr, errors.New("no such process was found: name it with --config, --data-dir or --address"))
			}
			rows, failed := askLevels(cmd.Context(), &v, method, page)
			return errors.Join(printLevels(a.printer, rows), failed, v.clusterErr)
		},
	}
	v.flags(c.Flags())
	c.Flags().Var(&period, "for", "restore the previous level after this long")
	a.outputFlag(c.Flags())
	return c
}

// levelRow is the log level of one process.
type levelRow struct {
	Role    string `json:"role"`
	ID      string `json:"id,omitempty"`
	Address string `json:"address"`
	logging.LevelState
}

// askLevels returns the levels of the processes that answered, and the errors of the others.
func askLevels(ctx context.Context, v *survey, method, page string) ([]levelRow, error) {
	rows, failed := make([]levelRow, len(v.servers)), make([]error, len(v.servers))
	var all errgroup.Group
	all.SetLimit(surveyParallel)
	for i, o := range v.servers {
		all.Go(func() error {
			rows[i] = levelRow{Role: o.role, ID: o.id, Address: o.address}
			body, err := v.ask(ctx, o, method, page, 0)
			if err == nil {
				err = json.Unmarshal(body, &rows[i].LevelState)
			}
			if err != nil {
				failed[i] = fmt.Errorf("%s: %w", o, err)
			}
			return nil
		})
	}
	_ = all.Wait() // they return no error
	return slices.DeleteFunc(rows, func(r levelRow) bool { return r.Level == "" }), errors.Join(failed...)
}

func printLevels(out *printer, rows []levelRow) error {
	if out.output == "json" {
		return out.json(rows)
	}
	t := out.table("ROLE", "ID", "ADDRESS", "LEVEL", "UNTIL")
	for _, r := range rows {
		t.row(r.Role, cmp.Or(r.ID, "-"), r.Address, r.Level, timeText(r.Until))
	}
	return t.flush()
}

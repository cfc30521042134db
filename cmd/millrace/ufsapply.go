package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/ufs"
)

func newUFSApplyCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "apply PATH URI [KEY=VALUE...]",
		Short: "Bind an under-store, or replace its options if it is already bound",
		Long: `Binds an under-store to a path. If it is already bound there, its options are replaced by
exactly these, and its cache is kept. The command is idempotent, which suits Helm and other
deployment tools. A native or write=back under-store keeps its number of copies unless that
is given. A change from write=back first waits for all pending uploads, as flush does.
` + ufsOptionsHelp(),
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			options, err := parsePairs("ufs apply", args[2:])
			if err != nil {
				return err
			}
			uri, err := checkURI(args[1])
			if err != nil {
				return err
			}
			cl, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			warnings, err := applyUFS(cmd.Context(), a.printer, cl, args[0], uri, options)
			if err == nil {
				if uri == ufs.NativeURI || options[ufs.OptionWrite] == ufs.WriteBack {
					a.warnAll(warnings) // the masters may have chosen fewer copies than expected
				}
				warnUnserved(cmd.Context(), a.printer, cl, args[0])
			}
			return errors.Join(err, cl.Close())
		},
	}
}

func applyUFS(ctx context.Context, out *printer, cl *client.Client, p, uri string, options map[string]string) (warnings []string, _ error) {
	all, err := cl.ListUFS(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(m client.UFSMount) bool { return m.Path == p })
	if i < 0 {
		added, err := cl.AddUFS(ctx, p, uri, options)
		return added.Warnings, err
	}
	bound := all[i]
	if bound.URI != uri {
		return nil, errs.E(errs.Exists, "bind under-store at", p, fmt.Errorf("%s is bound there", bound.URI)).
			WithHint("unbind it first with millrace ufs rm")
	}
	changes := maps.Clone(options)
	for key, value := range bound.Options {
		if wanted, ok := options[key]; wanted == value {
			delete(changes, key)
		} else if !ok && key != ufs.OptionBlockSize && key != ufs.OptionCopies {
			changes[key] = "" // which removes it
		}
	}
	if len(changes) == 0 {
		return nil, nil
	}
	changed, err := setUFS(ctx, out, cl, p, changes)
	return changed.Warnings, err
}

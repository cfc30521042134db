package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/internal/errs"
	"millrace/internal/size"
)

func newCatCommand(a *app) *cobra.Command {
	var offset size.Bytes
	length := optionalSize{}
	c := &cobra.Command{
		Use:   "cat PATH...",
		Short: "Write files to standard output",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.forEachPath(cmd, args, func(cl *client.Client, _ *failures, p string) error {
				return catFile(cmd.Context(), a.printer, cl, p, int64(offset), length)
			})
		},
	}
	c.Flags().Var(&offset, "offset", "skip the first `SIZE` bytes")
	c.Flags().Var(&length, "length", "write at most `SIZE` bytes")
	return c
}

// optionalSize is a size flag that tells 0 from not given.
type optionalSize struct {
	size.Bytes

	set bool
}

func (o *optionalSize) Set(s string) error {
	o.set = true
	return o.Bytes.Set(s)
}

func (o *optionalSize) String() string {
	if !o.set {
		return ""
	}
	return o.Bytes.String()
}

func catFile(ctx context.Context, out *printer, cl *client.Client, path string, offset int64, length optionalSize) error {
	f, err := cl.Open(ctx, path)
	if err != nil {
		return err
	}
	end := f.Size()
	if length.set {
		end = min(end, offset+int64(length.Bytes))
	}
	err = transfer.CopyRange(ctx, out.stdout, f, offset, end)
	return errors.Join(errs.Wrap(err, "cat", path), f.Close())
}

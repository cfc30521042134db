package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
	"millrace/internal/size"
	"millrace/ufs"
)

func newFlushCommand(a *app) *cobra.Command {
	var timeout size.Duration
	var resume bool
	c := &cobra.Command{
		Use:   "flush [PATH]",
		Short: "Wait until under-stores with write=back have all that was written",
		Long: `Uploads at once what was closed or synced at and below PATH, and returns when the under-store
has it. It also retries the changes that the under-store has refused. While the under-store is
unreachable, it says why and waits; Ctrl-C and --timeout end the wait, not the uploads.

It exits 1 if a change is refused, or if somebody else has written the same object, and lists
these. It also exits 1 if the bucket refuses the index of links and modes, and if PATH does not
exist, unless it was removed lately. On paths without write=back there is nothing to wait for.

After a restore or recovery of the masters, uploads are suspended, since outdated changes could
replace or delete newer objects. Check "millrace pending", discard what you do not want, and then
use --resume. It covers the whole of each under-store that PATH is in or above.`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.withOptionalPath(func(ctx context.Context, cl *client.Client, p string) error {
			if timeout > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, timeout.Std())
				defer cancel()
			}
			return flushAndReport(ctx, a.printer, cl, p, resume)
		}),
	}
	c.Flags().Var(&timeout, "timeout", "wait up to this long, then fail (default: no limit)")
	c.Flags().BoolVar(&resume, "resume", false, "resume the uploads that a restore or recovery of the masters has suspended")
	return a.withOutput(c)
}

// withOptionalPath returns a RunE that calls do with a connected client, and the path or else "/".
func (a *app) withOptionalPath(do func(ctx context.Context, cl *client.Client, p string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		cl, err := a.connectToChange(cmd, pathArgs(args)...)
		if err != nil {
			return err
		}
		return errors.Join(do(cmd.Context(), cl, cmp.Or(strings.Join(args, ""), "/")), cl.Close())
	}
}

func flushAndReport(ctx context.Context, out *printer, cl *client.Client, p string, resume bool) error {
	left, err := flush(ctx, out, cl, p, resume)
	if out.output == "json" {
		return errors.Join(err, out.json(document.FlushOf(p, left, err)))
	}
	return explainFlush(out, p, err)
}

// flush flushes a path and shows how much is left, which it also returns.
func flush(ctx context.Context, out *printer, cl *client.Client, p string, resume bool) (client.FlushProgress, error) {
	display := &flushDisplay{w: out.stderr, path: p, terminal: isTerminal(out.stderr), shown: time.Now()}
	defer display.clear()
	err := cl.Flush(ctx, p, client.FlushOptions{Progress: display.update, Resume: resume})
	return display.last, err
}

// explainFlush lists the changes that a flush has failed for, and returns an error with the remedies.
func explainFlush(out *printer, p string, err error) error {
	failure, ok := errors.AsType[*client.FlushError](err)
	if !ok || len(failure.Failed) == 0 {
		return err
	}
	list := newPendingList(&printer{stdout: out.stderr})
	for _, c := range failure.Failed {
		list.add(c)
	}
	count := plural(int64(len(failure.Failed)), "change has", "changes have")
	if failure.More {
		count = "over " + count
	}
	return errors.Join(list.end(), fmt.Errorf("flush %s: %s not been stored as written%s", printable(p), count, list.advice(p)))
}

// flushDisplay is the progress of a flush: one line that is redrawn on a terminal, and otherwise a
// line every few seconds.
type flushDisplay struct {
	w        io.Writer
	path     string
	terminal bool

	last  client.FlushProgress
	shown time.Time
}

func (d *flushDisplay) update(p client.FlushProgress) {
	const every = 10 * time.Second
	d.clear()
	// A cause may differ from attempt to attempt, so only the beginning of an outage is news.
	if p.Cause != "" && d.last.Cause == "" || !d.terminal && time.Since(d.shown) >= every {
		d.shown = time.Now()
		_, _ = fmt.Fprintf(d.w, "flush %s: %s\n", printable(d.path), oneLine(p.String()))
	}
	if d.last = p; d.terminal {
		state := ""
		if p.Cause != "" {
			p.Cause, state = "", ", uploads fail"
		}
		_, _ = fmt.Fprintf(d.w, "%v%s", p, state)
	}
}

func (d *flushDisplay) clear() {
	if d.terminal {
		_, _ = io.WriteString(d.w, eraseLine)
	}
}

// flushBeforeLeaving flushes the under-store that is bound at p, if it has write-back, before that
// ends. The masters would do so too, but only for some seconds.
func flushBeforeLeaving(ctx context.Context, out *printer, cl *client.Client, p string) error {
	all, err := cl.ListUFS(ctx)
	if err != nil || !slices.ContainsFunc(all, func(m client.UFSMount) bool { return m.Path == p && m.WriteBack }) {
		return nil //nolint:nilerr // the change itself says what is wrong
	}
	switch _, err = flush(ctx, out, cl, p, false); {
	case err == nil:
		return nil
	case errors.Is(err, client.ErrStale): // conflicts alone
		return fmt.Errorf("%w\nthe under-store at %s is unchanged; resolve the conflicts first", explainFlush(out, p, err), printable(p))
	}
	return fmt.Errorf("%w\nthe under-store at %s is unchanged; to continue without its pending changes, and lose them, run millrace pending --discard --all %[2]s first",
		explainFlush(out, p, err), printable(p))
}

// setUFS changes options of an under-store, after a flush if they end write=back.
func setUFS(ctx context.Context, out *printer, cl *client.Client, p string, options map[string]string) (client.UFSChange, error) {
	if write, given := options[ufs.OptionWrite]; given && slices.Contains([]string{"", ufs.WriteNever, ufs.WriteThrough}, write) {
		if err := flushBeforeLeaving(ctx, out, cl, p); err != nil {
			return client.UFSChange{}, err
		}
	}
	return cl.SetUFS(ctx, p, options)
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/gateway/document"
	"millrace/gateway/health"
	"millrace/internal/text"
)

func newPendingCommand(a *app) *cobra.Command {
	var discard, all bool
	c := &cobra.Command{
		Use:   "pending [PATH]",
		Short: "List the changes that under-stores with write=back do not have yet, or discard them",
		Long: `Lists the changes at and below PATH that wait for their upload, and the conflicts.

  waiting     its upload begins a few seconds after the close, or is being retried
  open        its writer has not closed it
  uploading   a worker is sending it
  refused     the under-store rejects it; millrace flush tries again
  held        it must follow a change that was refused, as markers and deletes do
  conflict    somebody else has written the object; theirs stays, and ours has another name

--discard gives up the refused changes: their data is lost, and their paths show what the
under-store has. It also forgets conflicts, whose saved files stay. With --all it gives up every
pending change. It needs a PATH, and lists what it has given up.`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case all && !discard:
				return errors.New("--all needs --discard")
			case discard && len(args) == 0:
				return errors.New("--discard needs a PATH; / covers all under-stores")
			}
			return cobra.MaximumNArgs(1)(cmd, args)
		},
		RunE: a.withOptionalPath(func(ctx context.Context, cl *client.Client, p string) error {
			if discard {
				return discardPending(ctx, a.printer, cl, p, all)
			}
			return listPending(ctx, a.printer, cl, p)
		}),
	}
	c.Flags().BoolVar(&discard, "discard", false, "give up the changes that were refused, and forget conflicts")
	c.Flags().BoolVar(&all, "all", false, "with --discard: also give up the changes that were not refused")
	return a.withOutput(c)
}

func listPending(ctx context.Context, out *printer, cl *client.Client, p string) error {
	list := newPendingList(out)
	for c, err := range cl.Pending(ctx, p) {
		if err != nil {
			return errors.Join(err, list.end())
		}
		if list.add(c); list.err != nil {
			break
		}
	}
	err := list.end()
	if err == nil && out.output != "json" {
		_, _ = fmt.Fprintf(out.stderr, "%s%s\n", cmp.Or(list.sum("pending", ""), "nothing is pending"), list.advice(p))
	}
	return err
}

func discardPending(ctx context.Context, out *printer, cl *client.Client, p string, all bool) error {
	list := newPendingList(out)
	_, err := cl.DiscardPending(ctx, p, client.DiscardOptions{All: all, Discarded: list.add})
	if err = errors.Join(err, list.end()); err == nil && out.output != "json" {
		nothing := "nothing was discarded: no change is refused (--all also discards those that wait)"
		if all {
			nothing = "nothing is pending"
		}
		_, _ = fmt.Fprintln(out.stderr, cmp.Or(list.sum("discarded", " forgotten"), nothing))
	}
	return err
}

// pendingList prints changes as they come, since there may be millions, and counts them.
type pendingList struct {
	out  *printer
	json jsonArray
	err  error

	changes, bytes, refused, conflicts int64
}

func newPendingList(out *printer) *pendingList {
	return &pendingList{out: out, json: jsonArray{w: out.stdout}}
}

func (l *pendingList) add(c client.PendingChange) {
	if l.out.output == "json" {
		l.err = cmp.Or(l.err, l.json.add(document.PendingOf(c)))
		return
	}
	if l.changes+l.conflicts == 0 {
		l.row("STATE", "SIZE", "AGE", "PATH")
	}
	size, what := sizeText(c.Size), printable(c.Path)
	if c.Delete {
		size = "delete"
	} else if c.Dir {
		size = "directory"
	}
	if c.SavedAs != "" {
		what += ": ours is at " + printable(c.SavedAs)
	} else if c.Reason != "" {
		what += ": " + oneLine(c.Reason)
	}
	l.row(c.State, size, text.Age(time.Since(c.Since)), what)
	if c.State == client.PendingConflict {
		l.conflicts++
		return
	}
	l.changes, l.bytes = l.changes+1, l.bytes+c.Size
	if c.State == client.PendingRefused || c.State == client.PendingHeld {
		l.refused++
	}
}

func (l *pendingList) row(state, size, age, what string) {
	_, err := fmt.Fprintf(l.out.stdout, "%-9s  %9s  %6s  %s\n", state, size, age, what)
	l.err = cmp.Or(l.err, err)
}

func (l *pendingList) end() error {
	if l.err == nil && l.out.output == "json" {
		return l.json.end()
	}
	return l.err
}

// sum counts the changes and the conflicts, each followed by its word. It is empty without any.
func (l *pendingList) sum(ofChanges, ofConflicts string) string {
	changes := fmt.Sprintf("%s (%s) %s", plural(l.changes, "change", "changes"), sizeText(l.bytes), ofChanges)
	conflicts := plural(l.conflicts, "conflict", "conflicts") + ofConflicts
	switch {
	case l.changes > 0 && l.conflicts > 0:
		return changes + ", " + conflicts
	case l.changes > 0:
		return changes
	case l.conflicts > 0:
		return conflicts
	default:
		return ""
	}
}

// advice says what to do about refusals and conflicts, in lines that each follow a line break.
func (l *pendingList) advice(p string) (lines string) {
	if l.refused > 0 {
		lines += "\nrefused: " + health.RefusedAdvice(p)
	}
	if l.conflicts > 0 {
		lines += "\nconflict: " + health.ConflictAdvice
	}
	return lines
}

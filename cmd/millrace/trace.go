package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/fuse"
	"millrace/gateway/document"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/size"
)

func newTraceCommand(a *app) *cobra.Command {
	var filter traceFilter
	var period size.Duration
	c := &cobra.Command{
		Use:   "trace MOUNT",
		Short: "Print the operations of a mount, with their latency and the source of the bytes",
		Long: `Print the operations of a mount, with their latency and the source of the bytes.

MOUNT is a mount point, or a path below one to trace only that part. Operations that the
kernel serves from its caches, and passthrough reads, do not appear.`,
		Example: "  millrace trace /mnt/data --op open,read --slower-than 50ms",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, op := range filter.ops {
				if !slices.Contains(fuse.Operations(), op) {
					return usagef("--op %q: want one of %s", op, strings.Join(fuse.Operations(), ", "))
				}
			}
			place, ok := fuse.Lookup(args[0])
			if !ok {
				return errs.E(errs.NotFound, "trace", args[0], errors.New("it is not in a mount of Millrace")).
					WithHint("findmnt -t fuse.millrace lists the mounts of this host")
			}
			filter.below = place.Path
			ctx := cmd.Context()
			if period > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, period.Std())
				defer cancel()
			}
			return runTrace(ctx, a.printer, place.MountPoint, &filter)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&filter.ops, "op", nil, "show only these `OPERATIONS`, such as open,read,write")
	f.Var(&filter.slower, "slower-than", "show only operations that took at least this long")
	f.Var(&period, "for", "exit after this long (default: at Ctrl-C)")
	a.outputFlag(f)
	return c
}

// traceFilter says which events are shown.
type traceFilter struct {
	below  string
	ops    []string
	slower size.Duration
}

func (f *traceFilter) shows(e *fuse.Event) bool {
	within := func(p string) bool { return f.below == "/" || nspath.Within(p, f.below) }
	return e.Took >= f.slower.Std() && (len(f.ops) == 0 || slices.Contains(f.ops, e.Op)) && (within(e.Path) || within(e.To))
}

const traceColumns = "%-12s %7v %-9s %11s %-7s %-23s %s\n"

func runTrace(ctx context.Context, out *printer, point string, filter *traceFilter) error {
	attached := func() {
		fmt.Fprintf(out.stderr, "tracing %s; press Ctrl-C to stop\n", printable(point))
		if out.output != "json" {
			fmt.Fprintf(out.stdout, traceColumns, "TIME", "PID", "OPERATION", "TOOK", "RESULT", "SOURCE", "PATH")
		}
	}
	return fuse.Follow(ctx, point, attached, func(e *fuse.Event) error {
		if e.Lost > 0 {
			out.warn(fmt.Errorf("the output is too slow for the mount: %s missing", plural(e.Lost, "operation is", "operations are")))
		}
		switch {
		case !filter.shows(e):
			return nil
		case out.output == "json":
			return out.jsonLine(traceLine{
				e.Time, e.Op, e.Path, document.RawPath(e.Path), e.To, document.RawPath(e.To), e.Offset, e.Length, e.Took.Seconds(),
				cmp.Or(e.Errno, "ok"), e.Source, e.Worker, e.PID, e.UID, e.TraceID,
			})
		}
		what := printable(e.Path)
		if e.To != "" {
			what += " -> " + printable(e.To)
		}
		if e.Length > 0 {
			what += fmt.Sprintf("  (%s at %d)", sizeText(e.Length), e.Offset)
		}
		_, err := fmt.Fprintf(out.stdout, traceColumns, e.Time.Local().Format("15:04:05.000"), e.PID, e.Op,
			fmt.Sprintf("%.3fms", 1000*e.Took.Seconds()), cmp.Or(e.Errno, "ok"), cmp.Or(e.Source, "-"), what)
		return err
	})
}

// traceLine is an event in JSON.
type traceLine struct {
	Time       time.Time `json:"time"`
	Op         string    `json:"op"` // the system call
	Path       string    `json:"path"`
	PathBase64 string    `json:"path_base64,omitempty"`
	To         string    `json:"to,omitempty"` // the new name, in a rename
	ToBase64   string    `json:"to_base64,omitempty"`
	Offset     int64     `json:"offset"`
	Length     int64     `json:"length"`
	Seconds    float64   `json:"seconds"`          // that it took
	Result     string    `json:"result"`           // "ok", or the name of the errno
	Source     string    `json:"source,omitempty"` // where the bytes came from
	Worker     string    `json:"worker,omitempty"`
	PID        uint32    `json:"pid"`
	UID        uint32    `json:"uid"`
	TraceID    string    `json:"trace_id,omitempty"`
}

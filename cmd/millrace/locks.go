package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/filelock"
)

func newLocksCommand(a *app) *cobra.Command {
	return a.withOutput(&cobra.Command{
		Use:   "locks [PATH]",
		Short: "Show who holds which file locks",
		Long: `Lists the flock and fcntl locks that programs hold through mounts, at and below PATH, with the
process and its mount. These are the locks on native and writable paths that you may read.

To free a lock, end its process. The locks of a mount that has died or is cut off end after 15 s.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withClient(func(ctx context.Context, out *printer, cl *client.Client, args []string) error {
				held, err := cl.Locks(ctx, cmp.Or(strings.Join(args, ""), "/"))
				if err != nil {
					return err
				}
				return printLocks(out, lockedRanges(held))
			}, []int{0}[:len(args)]...)(cmd, args)
		},
	})
}

// lockedRange is one line of `millrace locks`.
type lockedRange struct {
	Path    string    `json:"path"`
	Removed bool      `json:"removed"` // the file has no name any more
	Kind    string    `json:"kind"`    // "fcntl" or "flock"
	Mode    string    `json:"mode"`    // "shared" or "exclusive"
	Start   uint64    `json:"start"`   // the first byte
	End     *uint64   `json:"end"`     // included; nil: the file's end
	PID     uint32    `json:"pid"`
	UID     uint32    `json:"uid"`
	Command string    `json:"command"`
	Client  string    `json:"client"`
	Owner   string    `json:"owner,omitempty"`
	Since   time.Time `json:"since"`
}

// lockedRanges returns the ranges of some locks, by path and age.
func lockedRanges(held []client.HeldLock) (all []lockedRange) {
	slices.SortFunc(held, func(a, b client.HeldLock) int { return cmp.Or(cmp.Compare(a.Path, b.Path), a.Since.Compare(b.Since)) })
	for _, l := range held {
		for _, r := range l.Ranges {
			one := lockedRange{
				Path: l.Path, Removed: l.Removed, Kind: "fcntl", Mode: "shared", Start: r.Start,
				PID: l.PID, UID: l.UID, Command: l.Command, Client: l.Client, Owner: l.Owner, Since: l.Since.UTC(),
			}
			if l.Flock {
				one.Kind = "flock"
			}
			if r.Exclusive {
				one.Mode = "exclusive"
			}
			if r.End != filelock.EOF {
				one.End = &r.End
			}
			all = append(all, one)
		}
	}
	return all
}

func printLocks(out *printer, all []lockedRange) error {
	if out.output == "json" {
		return out.json(noNil(all))
	}
	t := out.table("PATH", "KIND", "MODE", "BYTES", "PID", "UID", "COMMAND", "SINCE", "CLIENT")
	for _, l := range all {
		bytes, pid := "all", "-"
		if l.End != nil {
			bytes = fmt.Sprintf("%d-%d", l.Start, *l.End)
		} else if l.Start > 0 {
			bytes = fmt.Sprintf("%d-end", l.Start)
		}
		if l.PID != 0 {
			pid = strconv.FormatUint(uint64(l.PID), 10)
		}
		if l.Removed {
			l.Path += " (removed)"
		}
		t.row(l.Path, l.Kind, l.Mode, bytes, pid, strconv.FormatUint(uint64(l.UID), 10), cmp.Or(l.Command, "-"), timeText(l.Since), l.Client)
	}
	return t.flush()
}

package scenario

import (
	"cmp"
	"context"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/wait"
)

// Remount upgrades a mount whose kernel knows all files of a data set, and notes the slowest call of a program meanwhile.
func Remount(d rig.Dataset, alone system.System) work.Row {
	const slowestCall = "slowest call"
	return work.Row{
		Name: "remount", Needs: system.Needs{Server: system.Generated, Stored: []rig.Dataset{d}},
		Systems: []system.System{alone, system.Up{OnDisk: true}.Named("up")},
		Targets: []score.Target{score.Highest().In(slowestCall).On(alone.Name).AtMost(1000)},
		Work: work.Steps(work.Untimed(work.Find(d, work.Size(d), "-ls")), func(ctx context.Context, t *work.Turn) error {
			var slowest time.Duration
			call := func(ctx context.Context, _ int) error {
				began := time.Now()
				err := unix.Statfs(t.Roots[0], &unix.Statfs_t{}) // which the kernel never caches
				slowest = max(slowest, time.Since(began))
				return cmp.Or(err, wait.For(ctx, time.Millisecond))
			}
			err := repeatDuring(ctx, t, work.Count(1, "calls"), 1, call, func(ctx context.Context) error {
				return t.Tool.Run(ctx, io.Discard, os.Stderr, "remount", t.Roots[0])
			})
			t.Note(slowestCall, float64(slowest.Milliseconds()), "ms")
			return err
		}, work.Phase("find afterwards", work.Find(d, work.Size(d), "-ls"))),
	}
}

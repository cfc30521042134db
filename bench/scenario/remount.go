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
	return replaced("remount", d, alone, time.Second, func(ctx context.Context, t *work.Turn) error {
		return t.Tool.Run(ctx, io.Discard, os.Stderr, "remount", t.Roots[0])
	})
}

// Crash is Remount with a kill of the mount's process.
func Crash(d rig.Dataset, alone system.System) work.Row {
	return replaced("mount-crash", d, alone, 2*time.Second, func(ctx context.Context, t *work.Turn) error { return t.CrashMount(ctx) })
}

func replaced(name string, d rig.Dataset, alone system.System, within time.Duration, replace func(context.Context, *work.Turn) error) work.Row {
	const slowestCall = "slowest call"
	return work.Row{
		Name: name, Server: system.Generated, Stored: []rig.Dataset{d},
		Systems: []system.System{alone, system.Up{OnDisk: true}.Named("up")},
		Targets: []score.Target{score.Highest().In(slowestCall).On(alone.Name).AtMost(float64(within.Milliseconds()))},
		Work: work.Steps(work.Untimed(work.Find(d, work.Size(d), "-ls")), func(ctx context.Context, t *work.Turn) error {
			var slowest time.Duration
			call := func(ctx context.Context, _ int) error {
				began := time.Now()
				err := unix.Statfs(t.Roots[0], &unix.Statfs_t{}) // which the kernel never caches
				slowest = max(slowest, time.Since(began))
				return cmp.Or(err, wait.For(ctx, time.Millisecond))
			}
			err := work.Untimed(func(ctx context.Context, t *work.Turn) error {
				return repeatDuring(ctx, t, work.Count(1, "calls"), 1, call, func(ctx context.Context) error { return replace(ctx, t) })
			})(ctx, t)
			t.Note(slowestCall, float64(slowest.Milliseconds()), "ms")
			return err
		}, work.Phase("find afterwards", work.Find(d, work.Size(d), "-ls"))),
	}
}

package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/client"
	"millrace/internal/wait"
)

const (
	survivors = 3
	// Each survivor has a writer, which appends and syncs appendSize bytes after each appendPause.
	appendSize   = 64 << 10
	appendPause  = 20 * time.Millisecond
	longestStall = "longest append"
)

// Repair kills one of four workers for good, which has a copy of size bytes, while the SDK appends
// through each of the others. It measures the time until the leader counts three copies again.
func Repair(size int64) work.Row {
	return work.Row{
		Name: "repair", Fixed: true, Systems: only("four-hosts", system.Layout{Masters: 3, Workers: survivors + 1, Unbound: true}),
		Work: func(ctx context.Context, t *work.Turn) error {
			return (&repair{Turn: t, set: rig.Big(1, size)}).run(ctx)
		},
		Targets: []score.Target{score.Seconds().AtMost(20), score.Highest().In(longestStall).AtMost(5)},
	}
}

// repair is a turn of that row. The last worker is the one that is killed.
type repair struct {
	*work.Turn

	set     rig.Dataset
	clients [survivors + 1]*client.Client // one on the host of each worker, which is its primary
	stalls  [survivors]time.Duration
}

func (r *repair) run(ctx context.Context) (err error) {
	for i, p := range r.Cluster.Workers() {
		if r.clients[i], err = r.Client(ctx, func(cfg *client.Config) { cfg.HostID = p.Name }); err != nil {
			return err
		}
	}
	if err := bindNative(ctx, r.clients[survivors], "/", r.set.Objects...); err != nil {
		return err
	}
	unix.Sync()
	if err := r.killUnderWriters(ctx); err != nil {
		return err
	}
	r.Note(longestStall, slices.Max(r.stalls[:]).Seconds(), "s")
	return rig.ReadFiles(ctx, system.BySDK(r.clients[0], "/"), r.set, 1, true)
}

func (r *repair) killUnderWriters(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	writing, done := context.WithCancel(ctx)
	defer done()
	for i := range survivors {
		g.Go(func() error { return r.appendUntil(ctx, writing, i) })
	}
	// Only lasting states are awaited: a degraded one may begin and end between two polls.
	healthy := func(holds func(client.NativeUFS) bool) error {
		return awaitNative(ctx, r.clients[0], "/", func(u client.NativeUFS) bool { return holds(u) && u.DegradedBytes+u.UnavailableBytes == 0 })
	}
	g.Go(func() error {
		defer done()
		// By then the writers have segments, most of them with a copy on the last worker.
		if err := healthy(func(u client.NativeUFS) bool {
			return u.FailureDomains > survivors && u.LiveBytes >= r.set.Bytes()+40*appendSize
		}); err != nil {
			return err
		}
		r.Cluster.Workers()[survivors].Kill()
		return r.Time(ctx, func() (work.Amount, error) {
			return work.Size(r.set), healthy(func(u client.NativeUFS) bool { return u.FailureDomains == survivors })
		})
	})
	return g.Wait()
}

// appendUntil is the writer on the host of worker i. It closes its file when writing ends.
func (r *repair) appendUntil(ctx, writing context.Context, i int) error {
	f, err := r.clients[i].OpenWriter(ctx, fmt.Sprint("/log", i), client.WriteOptions{})
	if err != nil {
		return err
	}
	defer f.Abort()
	for piece := make([]byte, appendSize); wait.For(writing, appendPause) == nil; {
		start := time.Now()
		_, err := f.Write(piece)
		if err := errors.Join(err, f.Sync()); err != nil {
			return fmt.Errorf("a writer whose primary lives: %w", err)
		}
		r.stalls[i] = max(r.stalls[i], time.Since(start))
	}
	return f.Close()
}

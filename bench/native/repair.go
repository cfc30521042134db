package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/client"
	"millrace/internal/wait"
	"millrace/test/harness"
	"millrace/ufs"
)

const (
	repairRow     = "repair"
	repairWorkers = 4
	// Each survivor has a writer, which appends and syncs appendSize bytes after each appendPause.
	appendSize  = 64 << 10
	appendPause = 20 * time.Millisecond
	healthPoll  = 100 * time.Millisecond
)

// measureRepair kills a worker that has size bytes of a file, in a new cluster for each run.
func (b *bench) measureRepair(ctx context.Context, size int64) error {
	var repairs score.Series
	var longest time.Duration
	for range b.runs {
		l := &loss{set: rig.Big(1, size)}
		if err := l.run(ctx, b.binary, filepath.Join(b.dir, repairRow)); err != nil {
			return fmt.Errorf("%s: %w", repairRow, err)
		}
		stall := slices.Max(l.stalls[:])
		fmt.Fprintf(os.Stderr, "%s: %.2f s, longest stall %.2f s\n", repairRow, l.took.Seconds(), stall.Seconds())
		repairs.Samples, longest = append(repairs.Samples, score.Sample{Seconds: l.took.Seconds()}), max(longest, stall)
	}
	what := fmt.Sprintf("from the kill of a worker with %d MiB to three copies", size>>20)
	b.results.AtMost(repairRow, what, repairs.Median(func(s score.Sample) float64 { return s.Seconds }), 20, "s")
	b.results.AtMost(repairRow, "longest stall of a writer whose primary lives", longest.Seconds(), 5, "s")
	return nil
}

// loss is one run of the row. The last worker is the one that is killed.
type loss struct {
	set     rig.Dataset // one file
	cluster *harness.Cluster
	clients [repairWorkers]*client.Client // one on the host of each worker, which is its primary

	took   time.Duration
	stalls [repairWorkers - 1]time.Duration
}

func (l *loss) run(ctx context.Context, binary, dir string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	defer func() { err = errors.Join(err, l.stop(), os.RemoveAll(dir)) }()
	if err := l.start(ctx, binary, dir); err != nil {
		return err
	}
	if err := l.fill(ctx); err != nil {
		return err
	}
	unix.Sync()
	if err := l.killUnderWriters(ctx); err != nil {
		return err
	}
	open := func(ctx context.Context, key string) (rig.File, error) { return l.clients[0].Open(ctx, "/"+key) }
	return rig.ReadFiles(ctx, open, l.set, 1, true)
}

func (l *loss) start(ctx context.Context, binary, dir string) (err error) {
	cfg := harness.Config{Binary: binary, Dir: dir, Masters: 3, Workers: repairWorkers, Cache: "256MiB", Hosts: true}
	if l.cluster, err = harness.New(cfg); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	if err := l.cluster.Start(ctx); err != nil {
		return err
	}
	if _, err := l.cluster.Run(ctx, "ufs", "add", "/", ufs.NativeURI, "--ufs-opt", "copies=3"); err != nil {
		return err
	}
	for i, p := range l.cluster.Workers() {
		if l.clients[i], err = l.cluster.Client(ctx, func(cfg *client.Config) { cfg.HostID = p.Name }); err != nil {
			return err
		}
	}
	return nil
}

func (l *loss) stop() (err error) {
	for _, c := range l.clients {
		if c != nil {
			err = errors.Join(err, c.Close())
		}
	}
	if l.cluster != nil {
		err = errors.Join(err, l.cluster.Close())
	}
	return err
}

// fill writes the file through the last worker, which so has a copy of all of it.
func (l *loss) fill(ctx context.Context) error {
	if err := writeObject(ctx, l.clients[repairWorkers-1], "", l.set.Objects[0]); err != nil {
		return err
	}
	return l.await(ctx, func(h health) bool { return h.live == l.set.Bytes() && h.lacking == 0 })
}

func writeObject(ctx context.Context, c *client.Client, dir string, o rig.Object) error {
	f, err := c.OpenWriter(ctx, dir+"/"+o.Key, client.WriteOptions{})
	if err != nil {
		return err
	}
	defer f.Abort()
	content, piece := rig.NewContent(o.Key, o.Size), make([]byte, 1<<20)
	for off := int64(0); off < o.Size; off += int64(len(piece)) {
		content.ReadAt(piece, off)
		if _, err := f.Write(piece); err != nil {
			return err
		}
	}
	return f.Close()
}

func (l *loss) killUnderWriters(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	writing, done := context.WithCancel(ctx)
	defer done()
	for i := range l.stalls {
		g.Go(func() error { return l.appendUntil(ctx, writing, i) })
	}
	g.Go(func() error {
		defer done()
		// By then the writers have segments, most of them with a copy on the last worker.
		if err := l.await(ctx, func(h health) bool { return h.live >= l.set.Bytes()+10*repairWorkers*appendSize && h.lacking == 0 }); err != nil {
			return err
		}
		start := time.Now()
		l.cluster.Workers()[repairWorkers-1].Kill()
		if err := l.await(ctx, func(h health) bool { return h.lacking >= l.set.Bytes() }); err != nil {
			return err
		}
		err := l.await(ctx, func(h health) bool { return h.lacking == 0 })
		l.took = time.Since(start)
		return err
	})
	return g.Wait()
}

// appendUntil is the writer on the host of worker i. It closes its file when writing ends.
func (l *loss) appendUntil(ctx, writing context.Context, i int) error {
	f, err := l.clients[i].OpenWriter(ctx, fmt.Sprint("/", "log", i), client.WriteOptions{})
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
		l.stalls[i] = max(l.stalls[i], time.Since(start))
	}
	return f.Close()
}

// health is the bytes of all files, and those with too few copies.
type health struct{ live, lacking int64 }

// await waits until the leader's survey satisfies a condition.
func (l *loss) await(ctx context.Context, holds func(health) bool) error {
	for {
		status, err := l.clients[0].Status(ctx)
		if err != nil {
			return err
		}
		if status.Native != nil && len(status.Native.UFS) == 1 {
			if u := status.Native.UFS[0]; holds(health{u.LiveBytes, u.DegradedBytes + u.UnavailableBytes}) {
				return nil
			}
		}
		if err := wait.For(ctx, healthPoll); err != nil {
			return fmt.Errorf("the copies are %+v: %w", status.Native, err)
		}
	}
}

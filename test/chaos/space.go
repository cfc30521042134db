package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"

	"millrace/client"
	"millrace/test/disk"
	"millrace/test/harness"
)

// awaitDurable waits until the status says something of a worker's disks.
func (w *world) awaitDurable(ctx context.Context, p *harness.Process, what string, says func(*client.DurableStatus) bool) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	return w.awaitStatus(ctx, what+" of "+p.Name, func(st *client.Status) bool {
		return slices.ContainsFunc(st.Workers, func(k client.WorkerStatus) bool {
			return k.Address == p.Address("grpc") && k.Durable != nil && says(k.Durable)
		})
	})
}

// fillSegmentsDisk fills the disk of a worker's segments until a quarter of them have moved to other workers.
func (w *world) fillSegmentsDisk(ctx context.Context, rng *rand.Rand) error {
	p := w.cluster.Workers()[rng.IntN(workers)]
	w.log.HappenTo(p.Name, "the disk of a worker's segments is full")
	free, err := w.images[p.Name].Fill()
	if err != nil {
		return err
	}
	var whenFull int64
	return errors.Join(w.awaitDurable(ctx, p, "the full disk", func(d *client.DurableStatus) bool {
		if d.Full {
			whenFull = max(whenFull, d.StoredBytes, 1)
		}
		return whenFull > 0 && (d.StoredBytes <= whenFull*3/4 || d.Replicas < 2) // the last one stays
	}), free())
}

// loseExtraDisk gives a worker a second disk, which dies when it has replicas. The worker must go on without it.
func (w *world) loseExtraDisk(ctx context.Context, rng *rand.Rand) error {
	p := w.cluster.Workers()[rng.IntN(workers)]
	w.log.HappenTo(p.Name, "a worker loses one of two disks")
	dir := filepath.Join(p.Dir, fmt.Sprint("extra-", rng.Uint64()))
	image, err := disk.NewImage(ctx, dir+".img", dir, 4*imageSize)
	if err != nil {
		return err
	}
	defer image.Close()
	restart := func(extra string) error {
		p.Setenv("MILLRACE_WORKER_EXTRA_DURABLE_DIRS=" + extra)
		if err := p.Terminate(settle); err != nil {
			return err
		}
		return w.begin(ctx, p)
	}
	for _, step := range []func() error{
		func() error { return restart(dir) },
		func() error { return w.awaitReplicasIn(ctx, dir) },
		image.Cut,
		func() error {
			return w.awaitDurable(ctx, p, "the lost disk", func(d *client.DurableStatus) bool {
				return d.Error == "" && strings.Contains(d.BadDisks, dir)
			})
		},
		func() error { return w.repaired(ctx) },
		func() error { return restart("") },
	} {
		if err := step(); err != nil {
			return fmt.Errorf("%s with two disks: %w", p.Name, err)
		}
	}
	return w.repaired(ctx)
}

// awaitReplicasIn writes and removes files until a directory has some replicas, of whichever files.
func (w *world) awaitReplicasIn(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	return harness.Until(ctx, func() error {
		if names, _ := filepath.Glob(dir + "/*/*.seg"); len(names) >= 8 { // the pattern is valid
			return nil
		}
		if o, _ := w.writeNew(ctx, "spread", 1<<20); o != nil {
			_ = w.admin.Remove(ctx, o.path, client.RemoveOptions{}) // it only frees the disks
		}
		return errors.New("its second disk gets no replicas")
	})
}

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/test/disk"
	"millrace/test/harness"
	"millrace/test/trial"
)

// wipeMaster gives a master an empty disk, and makes it a member again.
func (w *world) wipeMaster(ctx context.Context, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	p := w.cluster.Masters()[rng.IntN(masters)]
	w.log.HappenTo(p.Name, "a master loses its disk")
	p.Kill()
	if err := p.Wipe(); err != nil {
		return err
	}
	if err := p.Start(); err != nil {
		return err
	}
	return w.cluster.Rejoin(ctx, p)
}

// wipeWorker gives a worker an empty disk, which makes it another worker, and waits for
// the repair.
func (w *world) wipeWorker(ctx context.Context, rng *rand.Rand) error {
	bounded, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	p := w.cluster.Workers()[rng.IntN(workers)]
	w.log.HappenTo(p.Name, "a worker loses its disk")
	p.Kill()
	if err := w.cluster.Replace(bounded, p); err != nil {
		return err
	}
	return w.repaired(ctx)
}

// makeImage puts a directory of a process on a file system whose power can be cut.
func (w *world) makeImage(ctx context.Context, p *harness.Process, dir string) error {
	m, err := p.AddDisk(ctx, dir, imageSize)
	if err != nil {
		return err
	}
	if w.images == nil {
		w.images = map[string]*disk.Image{}
	}
	w.images[p.Name] = m
	return nil
}

func (w *world) cutPower(who choice) fault {
	return func(ctx context.Context, rng *rand.Rand) error {
		p, err := who.pick(ctx, rng)
		if err != nil {
			return err
		}
		w.log.HappenTo(p.Name, "the power of "+who.what+" is cut")
		return w.cutPowerOf(ctx, rng, p)
	}
}

func (w *world) cutAllPower(ctx context.Context, rng *rand.Rand) error {
	w.log.Happen("the power of all masters and workers is cut")
	return w.cutPowerOf(ctx, rng, slices.Concat(w.cluster.Masters(), w.cluster.Workers())...)
}

// cutPowerOf cuts the power of machines: what their disks had not been told to keep is lost.
func (w *world) cutPowerOf(ctx context.Context, rng *rand.Rand, all ...*harness.Process) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	return inSteps(all,
		func(p *harness.Process) error { return w.images[p.Name].Cut() },
		func(p *harness.Process) error { p.Kill(); return w.net.Reboot(p.Name) },
		func(p *harness.Process) error {
			trial.Sleep(ctx, trial.Between(rng, 0, 3*time.Second/time.Duration(len(all))))
			return w.images[p.Name].Restore(ctx)
		},
		(*harness.Process).Start,
		func(p *harness.Process) error { return p.Ready(ctx) },
	)
}

// failLeadersDisk lets the disk of the leader fail until it is replaced by one
// with the same on it.
func (w *world) failLeadersDisk(ctx context.Context, rng *rand.Rand) error {
	p, err := w.leader(ctx)
	if err != nil {
		return err
	}
	heal, err := w.failDisk(ctx, rng, p, "the disk of the leader: ")
	if err != nil {
		return err
	}
	p.Kill()
	if err := heal(); err != nil {
		return err
	}
	return w.begin(ctx, p)
}

// failWorkersDisk lets the disk of a worker fail, and waits until the worker
// uses it again, and the replicas that it could not read or write are replaced.
func (w *world) failWorkersDisk(ctx context.Context, rng *rand.Rand) error {
	p := w.cluster.Workers()[rng.IntN(workers)]
	heal, err := w.failDisk(ctx, rng, p, "a worker's disk: ")
	if err != nil {
		return err
	}
	if err := heal(); err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	if err := w.cluster.DisksServe(bounded, p); err != nil {
		return err
	}
	return w.repaired(ctx)
}

// failDisk lets all disks of a process fail, and returns after a while.
func (w *world) failDisk(ctx context.Context, rng *rand.Rand, p *harness.Process, what string) (heal func() error, err error) {
	all := disk.Failures()
	f := all[rng.IntN(len(all))]
	if heal, err = disk.Fail(ctx, p.PID(), f); err != nil {
		return nil, fmt.Errorf("let the disk of %s fail: %w", p.Name, err)
	}
	w.log.HappenTo(p.Name, what+f.What)
	trial.Sleep(ctx, trial.Between(rng, time.Second, 5*time.Second))
	return heal, nil
}

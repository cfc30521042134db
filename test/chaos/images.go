package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/test/harness"
	"millrace/test/trial"
)

// awaitStatus waits until the cluster's status says something.
func (w *world) awaitStatus(ctx context.Context, what string, says func(*client.Status) bool) error {
	return harness.Until(ctx, func() error {
		st, err := w.admin.Status(ctx)
		if err == nil && !says(st) {
			err = errors.New("the status does not name " + what)
		}
		return err
	})
}

// inSteps does one step after the other to all of some processes.
func inSteps(all []*harness.Process, steps ...func(*harness.Process) error) error {
	for _, step := range steps {
		for _, p := range all {
			if err := step(p); err != nil {
				return err
			}
		}
	}
	return nil
}

// startOldMasters starts all masters on images that are some seconds old, and then on their newest state again.
func (w *world) startOldMasters(ctx context.Context, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	save := func(name string) func(*harness.Process) error {
		return func(p *harness.Process) error { return p.SaveImage(ctx, filepath.Join(p.Dir, name)) }
	}
	load := func(name string) func(*harness.Process) error {
		return func(p *harness.Process) error { return p.LoadImage(ctx, filepath.Join(p.Dir, name)) }
	}
	kill := func(p *harness.Process) error { p.Kill(); return nil }
	if err := inSteps(w.cluster.Masters(), save("old")); err != nil {
		return err
	}
	trial.Sleep(ctx, trial.Between(rng, 5*time.Second, 10*time.Second))
	w.log.Happen("all masters start from an old image")
	if err := inSteps(w.cluster.Masters(), kill, save("newest"), load("old"), (*harness.Process).Start); err != nil {
		return err
	}
	if err := w.awaitStatus(ctx, "the old image", func(st *client.Status) bool { return st.OldImage != "" }); err != nil {
		return err
	}
	trial.Sleep(ctx, trial.Between(rng, 0, 3*time.Second))
	if err := inSteps(w.cluster.Masters(), kill, load("newest"), (*harness.Process).Start); err != nil {
		return err
	}
	for _, p := range slices.Concat(w.cluster.Masters(), w.cluster.Workers()) {
		if err := p.Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// startOldWorker takes a worker back by some seconds, and waits for the repair.
func (w *world) startOldWorker(ctx context.Context, rng *rand.Rand) error {
	p := w.cluster.Workers()[rng.IntN(workers)]
	image := filepath.Join(p.Dir, "old")
	if err := p.SaveImage(ctx, image); err != nil {
		return err
	}
	trial.Sleep(ctx, trial.Between(rng, time.Second, 8*time.Second))
	w.log.HappenTo(p.Name, "a worker starts from an old image")
	if err := errors.Join(p.LoadImage(ctx, image), os.RemoveAll(image)); err != nil {
		return err
	}
	if err := w.begin(ctx, p); err != nil {
		return err
	}
	w.takenBack = append(w.takenBack, p)
	trial.Sleep(ctx, 5*time.Second) // in which the leader finds what it lacks
	return w.repaired(ctx)
}

// removeReturned removes the replicas that were deleted after an image was taken, and have come back
// with it. No other worker may have any that belong to no segment.
func (w *world) removeReturned(ctx context.Context) error {
	st, err := w.admin.Status(ctx)
	if err != nil {
		return err
	}
	allowed := make(map[string]bool)
	for _, k := range st.Workers {
		allowed[k.ID] = slices.ContainsFunc(w.takenBack, func(p *harness.Process) bool { return p.Address("grpc") == k.Address })
	}
	summary, err := w.admin.Fsck(ctx, client.FsckOptions{RemoveUnreferenced: true}, func(f client.FsckFinding) error {
		if f.Kind == client.FsckUnreferenced && allowed[f.Workers[0]] {
			return nil
		}
		return fmt.Errorf("it finds %+v", f)
	})
	if err == nil {
		w.log.Say("fsck has removed %d replicas that old images had brought back", summary.RemovedReplicas)
	}
	return err
}

// cloneWorker starts a second process on a copy of a worker's data directory, until that is named.
func (w *world) cloneWorker(ctx context.Context, rng *rand.Rand) (err error) {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	p := w.cluster.Workers()[rng.IntN(workers)]
	clone, err := w.cluster.Clone(ctx, p)
	defer func() { clone.Kill(); err = errors.Join(err, os.RemoveAll(clone.Dir)) }()
	if err != nil {
		return err
	}
	trial.Sleep(ctx, 2*time.Second) // the original was paused for the copy
	w.log.HappenTo(p.Name, "a clone of a worker starts")
	if err := clone.Start(); err != nil {
		return err
	}
	return w.awaitStatus(ctx, "the clone", func(st *client.Status) bool {
		return slices.ContainsFunc(st.Workers, func(k client.WorkerStatus) bool {
			return k.Address == p.Address("grpc") && k.Duplicate == clone.Address("grpc")
		})
	})
}

// forgetToMount makes a worker's segments a mount of their own, and then starts it without that.
func (w *world) forgetToMount(ctx context.Context, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	p := w.cluster.Workers()[rng.IntN(workers)]
	point, disk := filepath.Join(p.DataDir(), "segments"), filepath.Join(p.DataDir(), "disk")
	w.log.HappenTo(p.Name, "a worker starts without the disk of its segments")
	named := func(d *client.DurableStatus) bool { return strings.Contains(d.Error, "not mounted at "+point) }
	stop, start := func() error { return p.Terminate(settle) }, func() error { return p.Launch(ctx) }
	for _, step := range []func() error{
		stop,
		func() error {
			return errors.Join(os.MkdirAll(point, 0o700), os.Rename(point, disk), os.Mkdir(point, 0o700))
		},
		func() error { return unix.Mount(disk, point, "", unix.MS_BIND, "") },
		start, stop,
		func() error { return unix.Unmount(point, unix.MNT_DETACH) },
		start,
		func() error { return w.awaitDurable(ctx, p, "the missing disk", named) },
		stop,
		func() error { return os.Remove(point) }, // which fails if anything was stored there
		func() error {
			return errors.Join(os.Rename(disk, point), os.Remove(filepath.Join(p.DataDir(), "durable-dir.json")))
		},
		start,
	} {
		if err := step(); err != nil {
			return fmt.Errorf("%s without its disk: %w", p.Name, err)
		}
	}
	return w.repaired(ctx)
}

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/test/trial"
)

// profile is one kind of run: the cluster that it starts in a world, what happens to that, and
// what must hold.
type profile interface {
	start(ctx context.Context, o options) error
	plan(o options) plan
	// check is called when all faults are repaired and all loads have ended.
	check(ctx context.Context) error
	// report prints what was checked.
	report()
}

// actor does something again and again, until ctx ends or it sees a violation.
type actor func(ctx context.Context, rng *rand.Rand) error

// faultGroup lets one thing go wrong at a time. Its name is for the flag -only.
type faultGroup struct {
	name string
	run  actor
}

// plan is what happens at once.
type plan struct {
	loads  []actor
	faults []faultGroup
	// finale follows the faults, while the loads go on. It may be nil.
	finale actor
}

// play carries out a plan until the time is over or something fails.
func (w *world) play(ctx context.Context, p plan, o options) error {
	g, gctx := errgroup.WithContext(ctx)
	load, quit := context.WithCancel(gctx) // ends after the faults
	defer quit()
	timed, cancel := context.WithTimeout(gctx, o.duration)
	defer cancel()
	random := trial.NewRandom(o.seed)
	for _, do := range append(p.loads, w.tell) {
		rng := random.Stream()
		g.Go(func() error { return do(load, rng) })
	}
	var faults errgroup.Group
	for _, group := range p.faults {
		rng := random.Stream()
		if o.only != "" && o.only != group.name {
			continue
		}
		faults.Go(func() error {
			err := group.run(timed, rng)
			if err != nil {
				cancel()
			}
			return err
		})
	}
	rng := random.Stream()
	g.Go(func() error {
		defer quit()
		if err := faults.Wait(); err != nil || p.finale == nil {
			return err
		}
		return p.finale(gctx, rng)
	})
	return g.Wait()
}

// tell prints how far it is.
func (w *world) tell(ctx context.Context, _ *rand.Rand) error {
	for trial.Sleep(ctx, 30*time.Second) {
		if reads := w.tally.reads.Load(); reads > 0 {
			w.log.Say("%d reads, %d MiB compared", reads, w.tally.bytes.Load()>>20)
		}
	}
	return nil
}

// clusterProfile is the default: ten hosts, with readers, writers and locks.
type clusterProfile struct{ *world }

func (w clusterProfile) start(ctx context.Context, o options) error {
	if err := w.findOut(ctx); err != nil {
		return err
	}
	if err := w.startStore(ctx); err != nil {
		return err
	}
	if err := w.fill(ctx, o); err != nil {
		return err
	}
	if err := w.startCluster(ctx, o.binary, o.secure); err != nil {
		return err
	}
	return w.startWriters(ctx, o.writers, o.secure)
}

func (w clusterProfile) plan(o options) (p plan) {
	add := func(loads ...actor) { p.loads = append(p.loads, loads...) }
	for range o.readers {
		add(w.read)
	}
	for i := range callers {
		add(func(ctx context.Context, rng *rand.Rand) error { return w.call(ctx, i, rng) })
	}
	for _, r := range w.writers {
		add(func(ctx context.Context, rng *rand.Rand) error { return w.write(ctx, r, rng) })
	}
	for _, r := range w.nativeWriters {
		add(func(ctx context.Context, rng *rand.Rand) error { return w.writeNative(ctx, r, rng) })
	}
	for _, r := range w.backWriters {
		add(func(ctx context.Context, rng *rand.Rand) error { return w.writeBack(ctx, r, rng) })
	}
	for _, r := range w.trainers {
		add(r.train)
		add(func(ctx context.Context, _ *rand.Rand) error { return w.watchTrainer(ctx, r) })
	}
	for _, l := range w.lockers {
		add(func(ctx context.Context, rng *rand.Rand) error { return w.keepRaising(ctx, l, rng) })
	}
	add(w.loadJobs, w.takeSnapshots, w.keepEncoding)
	p.faults = []faultGroup{
		{"masters", w.troubleMasters}, {"workers", w.troubleWorkers}, {"store", w.troubleStore}, {"disks", w.troubleDisks}, {"mounts", w.troubleMounts},
	}
	p.finale = func(ctx context.Context, rng *rand.Rand) error {
		if o.only == "" {
			if err := w.threatenCopies(ctx, rng); err != nil {
				return err
			}
		}
		return w.killLeaders(ctx, rng, o.kills)
	}
	return p
}

func (w clusterProfile) check(ctx context.Context) error {
	for _, c := range []struct {
		what  string
		check func(context.Context) error
	}{
		{"write=through", w.checkWriters},
		{"the locks", w.checkLockers},
		{"write=back", w.checkBack},
		{"the native under-store", w.checkNative},
		{"at rest", w.rest},
	} {
		if err := c.check(ctx); err != nil {
			return fmt.Errorf("%s: %w", c.what, err)
		}
	}
	return nil
}

func (w clusterProfile) report() {
	w.cutter.print(os.Stdout)
	w.tally.print()
}

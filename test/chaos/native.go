package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/client"
	"millrace/test/harness"
	"millrace/test/trial"
)

// native is the native under-store, which has three copies.
const native = "/native"

// writeNative has a writer change its files, and read older ones again, until ctx ends.
func (w *world) writeNative(ctx context.Context, r *nativeWriter, rng *rand.Rand) error {
	whole := context.WithoutCancel(ctx) // what is begun is checked
	for trial.Sleep(ctx, trial.Between(rng, 20*time.Millisecond, 400*time.Millisecond)) {
		began, large := time.Now(), rng.IntN(100) == 0 || r.confirmed+r.failed == nativeFiles
		err := r.change(whole, rng, large)
		if took := time.Since(began); err == nil && took > 2*slow {
			w.log.Say("%s: a change and its read took %v; of several segments: %v", r.name, took.Round(time.Millisecond), large)
		}
		switch {
		case errors.Is(err, errFailed):
			w.log.Say("%s, after %v: %v", r.name, time.Since(began).Round(time.Millisecond), err)
			continue
		case err == nil && large:
			w.log.Count("a native file of several segments is confirmed")
		case err == nil && rng.IntN(4) == 0:
			path, _ := r.pick(rng)
			err = r.check(whole, path)
		}
		if err != nil {
			return fmt.Errorf("writer %s: %w", r.name, err)
		}
	}
	return nil
}

// readNative returns the bytes of a file; nil if there is none. It asks the leader: Open may use the cached
// entry of an object until the next batch of invalidations.
func (w *world) readNative(ctx context.Context, path string) ([]byte, error) {
	e, err := w.client.Stat(ctx, path, client.StatOptions{WithTicket: true})
	if errors.Is(err, client.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	f, err := w.client.OpenEntry(ctx, e)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data := make([]byte, f.Size())
	_, err = io.ReadFull(io.NewSectionReader(f, 0, f.Size()), data)
	return data, err
}

// repaired waits until a survey from now on finds three copies of everything.
func (w *world) repaired(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	since := time.Now()
	return harness.Until(ctx, func() error {
		st, err := w.admin.Status(ctx)
		switch {
		case err != nil:
			return err
		case st.Native == nil || !st.Native.Surveyed.After(since) || len(st.Native.UFS) != 2:
			return fmt.Errorf("the leader has not counted the copies since %v: %+v", since, st.Native)
		}
		for _, u := range st.Native.UFS {
			if u.DegradedSegments+u.UnavailableSegments > 0 {
				return fmt.Errorf("copies are missing: %+v", u)
			}
		}
		w.log.Say("after %v, all segments have three copies or six shards", time.Since(since).Round(time.Millisecond))
		return nil
	})
}

// checkNative checks, when all is well again, that the writers can write, that the segments have
// everything that was confirmed to them, and that no copy is missing or damaged.
func (w *world) checkNative(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(2+len(w.nativeWriters))*settle)
	defer cancel()
	rng := rand.New(rand.NewPCG(0, 0))
	for _, r := range w.nativeWriters {
		if r.confirmed < r.failed {
			return fmt.Errorf("writer %s: %d changes failed, and only %d were confirmed", r.name, r.failed, r.confirmed)
		}
		for range 8 {
			if err := r.change(ctx, rng, false); err != nil {
				return fmt.Errorf("writer %s: %w", r.name, err)
			}
		}
	}
	if err := w.repaired(ctx); err != nil {
		return err
	}
	if err := w.checkShards(ctx); err != nil {
		return err
	}
	err := harness.Until(ctx, func() error { // the leader may not have connected to the restarted workers yet
		_, err := w.admin.Free(ctx, native)
		return err
	})
	if err != nil {
		return err
	}
	if err := w.removeReturned(ctx); err != nil {
		return err
	}
	for _, r := range w.nativeWriters {
		for _, path := range slices.AppendSeq(slices.Clone(r.gone), maps.Keys(r.files)) {
			if err := r.check(ctx, path); err != nil {
				return fmt.Errorf("writer %s: %w", r.name, err)
			}
		}
		w.log.Say("%s: all %d confirmed changes were read back; %d failed and left whole files", r.name, r.confirmed, r.failed)
	}
	_, err = w.admin.Fsck(ctx, client.FsckOptions{}, func(f client.FsckFinding) error { return fmt.Errorf("it finds %+v", f) })
	if err != nil {
		return err
	}
	w.log.Say("fsck finds nothing")
	return inSteps(w.cluster.Masters(), noDamage)
}

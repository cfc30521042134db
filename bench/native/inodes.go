package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/client"
	"millrace/internal/wait"
)

const (
	inodesRow = "inodes"
	fewInodes = 100_000 // of the volume that the large one is compared with
	// phaseTimeout bounds a restart, and the catching up.
	phaseTimeout = 15 * time.Minute
)

// measureInodes compares two masters, with fewInodes and with n inodes, that take turns.
// Then it restarts the large one and adds a master to it.
func (b *bench) measureInodes(ctx context.Context, n int, window time.Duration, offline bool) (err error) {
	few, many := &volume{name: "few", files: fewInodes}, &volume{name: "many", files: n}
	defer func() { err = errors.Join(err, few.stop(), many.stop()) }()
	volumes := []*volume{few, many}
	for _, v := range volumes {
		if v.master, err = b.newMaster(v.name); err != nil { //nolint:contextcheck // it does not wait
			return err
		}
		if err := v.start(ctx); err != nil {
			return err
		}
		if err := b.fill(ctx, v, offline); err != nil {
			return fmt.Errorf("make %s: %w", v, err)
		}
	}
	defer func() {
		b.results.AtMost(inodesRow, "peak anonymous memory", float64(many.master.peak.Load()>>20), 2048, "MiB")
	}()
	for run := range b.runs {
		for i := range volumes {
			v := volumes[(i+run)%len(volumes)]
			unix.Sync()
			s, err := v.load(ctx, func(ctx context.Context) error { return wait.For(ctx, window) })
			if err != nil {
				return fmt.Errorf("operations on %s: %w", v, err)
			}
			b.results.Add(inodesRow, v.String(), false, s)
		}
	}
	b.results.Ratio(inodesRow, "random lookup, rename, unlink, create", many.String(), few.String(), 0.7)
	state, err := os.Stat(many.master.stateFile())
	if err != nil {
		return err
	}
	b.results.Note(inodesRow, "state file", float64(state.Size()>>20), "MiB")
	if err := errors.Join(few.stop(), b.restart(ctx, many, true)); err != nil {
		return err
	}
	if err := b.restart(ctx, many, false); err != nil {
		return err
	}
	return b.addMaster(ctx, many)
}

// fill makes a volume's files, and measures those that it makes through the SDK: all of them,
// or with offline the last fewInodes.
func (b *bench) fill(ctx context.Context, v *volume, offline bool) error {
	first := 0
	if offline && v.files > fewInodes {
		first = v.files - fewInodes
		if err := v.fillOffline(ctx, first); err != nil {
			return err
		}
	}
	s, err := score.Measure(v.master.cpu, func() (float64, error) {
		return float64(v.files - first), forEach(ctx, v.files-first, func(ctx context.Context, i int) error { return v.create(ctx, v.file(first+i)) })
	})
	if err == nil {
		b.results.Add("fill by SDK", "up to "+v.String(), false, s)
	}
	return err
}

// restart times a master from its start, with the kernel's caches dropped, until it answers a lookup.
func (b *bench) restart(ctx context.Context, v *volume, kill bool) error {
	ctx, cancel := context.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	what, err := "start after SIGTERM", v.disconnect()
	if kill {
		what = "start after SIGKILL"
		v.master.Kill()
	} else {
		err = errors.Join(err, v.master.Terminate(stopTimeout))
	}
	if err := errors.Join(err, rig.DropCaches()); err != nil {
		return err
	}
	start := time.Now()
	if v.client, err = v.master.serve(ctx); err == nil {
		err = v.lookUp(ctx, v.file(v.files-1))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	b.results.AtMost(inodesRow, what, time.Since(start).Seconds(), 10, "s")
	return nil
}

func (b *bench) addMaster(ctx context.Context, v *volume) error {
	ctx, cancel := context.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	m, err := v.master.newPeer()
	if err != nil {
		return err
	}
	if err := m.start(); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	defer m.Kill()
	if _, err := m.await(ctx, v.client, func(g client.GroupMember) bool { return g.State == "waiting" }); err != nil {
		return err
	}
	s, err := v.load(ctx, func(ctx context.Context) error { return m.join(ctx, v.client) })
	if err := errors.Join(err, v.disconnect()); err != nil {
		return fmt.Errorf("add a master: %w", err)
	}
	b.results.Add(inodesRow, "while a master joins", false, s)
	b.results.AtMost(inodesRow, "a new master catches up under load", s.Seconds, 300, "s")
	b.results.AtMost(inodesRow, "its peak anonymous memory", float64(m.peak.Load()>>20), 2048, "MiB")
	return nil
}

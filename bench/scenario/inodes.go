package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/client"
)

// The phases of Inodes.
const (
	fewFiles, manyFiles          = "few files", "many files"
	afterKill, afterStop         = "start after SIGKILL", "start after SIGTERM"
	whileJoining, anonymousPeaks = "while a master joins", "peak anonymous memory of a master"
)

// Inodes has two masters, with few and with many empty files, take turns at random operations for a
// window each. Then it restarts the large one, and adds a master to it under load.
func Inodes(few, many int, window time.Duration) work.Row {
	return work.Row{
		Name: "inodes", Fixed: true, Once: true, Optional: true, Systems: []system.System{system.Unmanaged("masters", score.Ours)},
		Work: func(ctx context.Context, t *work.Turn) error {
			return inodes(ctx, t, &volume{name: fewFiles, files: few}, &volume{name: manyFiles, files: max(few, many)}, window)
		},
		Targets: []score.Target{
			score.Rate().In(manyFiles).BesidePhase(fewFiles).AtLeast(0.7),
			score.Highest().In(anonymousPeaks).AtMost(2048),
			score.Highest().In(afterKill).AtMost(10),
			score.Highest().In(afterStop).AtMost(10),
			score.Seconds().In(whileJoining).AtMost(300),
		},
	}
}

func inodes(ctx context.Context, t *work.Turn, few, many *volume, window time.Duration) error {
	volumes := []*volume{few, many}
	for _, v := range volumes {
		if err := v.fill(ctx, t, few.files); err != nil {
			return fmt.Errorf("make %d files: %w", v.files, err)
		}
	}
	for run := range t.Runs() {
		for i := range volumes {
			v := volumes[(i+run)%len(volumes)]
			unix.Sync()
			if err := v.load(ctx, t.Phase(v.name), lasting(window)); err != nil {
				return err
			}
		}
	}
	state, err := os.Stat(many.master.stateFile())
	if err != nil {
		return err
	}
	t.Note("state file", float64(state.Size()>>20), score.MiB)
	few.master.Kill()
	for _, phase := range []string{afterKill, afterStop} {
		if err := many.restart(ctx, t, phase); err != nil {
			return fmt.Errorf("%s: %w", phase, err)
		}
	}
	return many.addMaster(ctx, t)
}

// fill starts the volume and makes its files. The last ones go through the SDK, and are measured.
func (v *volume) fill(ctx context.Context, t *work.Turn, last int) (err error) {
	if v.master, err = newMaster(t, v.name); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	t.Defer(v.disconnect)
	first := v.files - last
	if err = v.start(ctx); err == nil && first > 0 {
		err = v.fillOffline(ctx, first)
	}
	if err != nil {
		return err
	}
	return t.Phase("creating "+v.name).Measure(ctx, work.Count(last, "files"), func() error {
		return work.Each(ctx, last, fillers, func(ctx context.Context, _, i int) error { return v.create(ctx, v.file(first+i)) })
	})
}

// restart times a master from its start, with the kernel's caches dropped, until it answers a lookup.
func (v *volume) restart(ctx context.Context, t *work.Turn, phase string) error {
	ctx, cancel := context.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	err := v.disconnect()
	if phase == afterKill {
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
	t.Note(phase, time.Since(start).Seconds(), "s")
	return err
}

func (v *volume) addMaster(ctx context.Context, t *work.Turn) error {
	ctx, cancel := context.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	m, err := v.master.newPeer()
	if err != nil {
		return err
	}
	if err := m.start(); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	t.Watch(m.Process)
	if _, err := m.await(ctx, v.client, func(g client.GroupMember) bool { return g.State == "waiting" }); err != nil {
		return err
	}
	err = v.load(ctx, t.Phase(whileJoining), func(ctx context.Context) error { return m.join(ctx, v.client) })
	t.Note(anonymousPeaks, float64(max(v.master.peak.Load(), m.peak.Load())>>20), score.MiB)
	return err
}

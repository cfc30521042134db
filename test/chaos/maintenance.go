package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"millrace/internal/session"
	"millrace/internal/testenv"
	"millrace/test/harness"
	"millrace/test/hosts"
	"millrace/test/trial"
)

const (
	maintainedHosts = 3
	// replacements is how often a mount is handed over under readers, and how often it is killed.
	replacements = 100
	// backWithin bounds the pause after a kill.
	backWithin = 2 * time.Second
)

// maintenance is the profile of that name. Its steps follow each other, so they are all its finale.
type maintenance struct {
	*world

	binary, next, python string
	duration             time.Duration
}

func (m *maintenance) start(ctx context.Context, _ options) (err error) {
	if !hosts.Inside() {
		return fmt.Errorf("it needs hosts: %w", testenv.Namespaces.Missing())
	}
	if m.net, err = hosts.New(ctx, m.dir); err != nil {
		return err
	}
	for i := range maintainedHosts {
		err = errors.Join(err, m.net.Add(ctx, fmt.Sprint("host-", i)))
	}
	if err = errors.Join(err, m.startStore(ctx)); err != nil {
		return err
	}
	m.cluster, err = harness.New(harness.Config{
		Binary: m.binary, Dir: m.dir, Masters: maintainedHosts, Workers: maintainedHosts, Cache: "256MiB", MountTOML: "hard = true", Env: m.storeEnv(),
		Host: func(name string) hosts.Place {
			_, number, _ := strings.Cut(name, "-")
			return m.net.Place("host-" + number)
		},
	})
	if err != nil {
		return err
	}
	if err := m.cluster.Start(ctx); err != nil {
		return err
	}
	return m.startMounts(ctx)
}

// startMounts has the first one copy its reads, which so depend on its process.
func (m *maintenance) startMounts(ctx context.Context) error {
	if err := m.runAll(ctx, []string{"status", "--wait", settle.String()}, []string{"ufs", "add", "/native", "native:"},
		[]string{"ufs", "add", "/bucket", "s3://" + bucket + "/data", "--ufs-opt", "write=through"},
		[]string{"ufs", "add", "/back", "s3://" + bucket + "/runs", "--ufs-opt", "write=back"}); err != nil {
		return err
	}
	for _, passthrough := range [maintainedHosts]string{"off", "auto", "auto"} {
		mount, err := m.cluster.AddMount("-o", "passthrough="+passthrough)
		if err == nil {
			err = m.begin(ctx, mount)
		}
		if m.mounts = append(m.mounts, mount); err != nil {
			return err
		}
	}
	_, err := m.runJob(ctx, m.mounts[0], "prepare")
	return err
}

func (m *maintenance) plan(options) plan {
	return plan{finale: func(ctx context.Context, rng *rand.Rand) error {
		if err := m.underTraining(ctx); err != nil {
			return err
		}
		if err := m.underReaders(ctx, rng, "hand-overs", 0, m.upgradeMount); err != nil {
			return err
		}
		return m.underReaders(ctx, rng, "kills", replacements, m.crashMount)
	}}
}

// underTraining replaces all processes and takes the masters away, under a job on each host.
func (m *maintenance) underTraining(ctx context.Context) (err error) {
	var jobs [maintainedHosts]*job
	dirs := [maintainedHosts]string{"native/run-0", "native/run-1", "back/run-2"}
	for i, mount := range m.mounts {
		if jobs[i], err = m.startJob(ctx, mount, "train", dirs[i]); err != nil {
			return err
		}
		m.log.Say("%s: PyTorch reads shards, and has a lock, a log and checkpoints in /%s", mount.Name, dirs[i])
	}
	if err := errors.Join(m.upgradeAll(ctx), m.withoutMasters(ctx)); err != nil {
		return err
	}
	for i, j := range jobs {
		said, err := j.end()
		if m.log.Say("/%s: %s", dirs[i], said); err != nil {
			return err
		}
	}
	for i, dir := range dirs {
		said, err := m.runJob(ctx, m.mounts[(i+1)%maintainedHosts], "verify", dir)
		if m.log.Say("/%s, from another host: %s", dir, said); err != nil {
			return err
		}
	}
	return nil
}

func (m *maintenance) upgradeAll(ctx context.Context) (err error) {
	for _, p := range slices.Concat(m.cluster.Masters(), m.cluster.Workers(), m.mounts) {
		trial.Sleep(ctx, 3*time.Second)
		m.log.HappenTo(p.Name, "replace a process by another build")
		if p.Use(m.next); p.MountPoint != "" {
			_, err = m.upgradeMount(ctx, p)
		} else {
			err = errors.Join(p.Terminate(settle), m.begin(ctx, p))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *maintenance) withoutMasters(ctx context.Context) (err error) {
	m.log.Say("all masters are away for %v", m.duration/2)
	for _, p := range m.cluster.Masters() {
		p.Kill()
	}
	trial.Sleep(ctx, m.duration/2)
	for _, p := range m.cluster.Masters() {
		err = errors.Join(err, p.Start())
	}
	trial.Sleep(ctx, 2*session.Lease) // after which a session that they do not know would have expired
	locks, failed := m.cluster.Run(ctx, "locks", "/")
	m.log.Say("the masters are back, and have these locks:\n%s", locks)
	return errors.Join(err, failed)
}

// upgradeMount returns how long the command has taken.
func (*maintenance) upgradeMount(ctx context.Context, mount *harness.Process) (time.Duration, error) {
	began := time.Now()
	_, err := harness.Run(ctx, beside(mount, mount.Program.Binary), "remount", mount.MountPoint)
	return time.Since(began), err
}

func (*maintenance) crashMount(ctx context.Context, mount *harness.Process) (time.Duration, error) {
	took, err := mount.Crash(ctx)
	if took > backWithin {
		err = errors.Join(err, fmt.Errorf("%s was away for %v", mount.Name, took))
	}
	return took, err
}

// underReaders replaces the processes of a mount that copies and of one that passes through. So many calls may fail on each.
func (m *maintenance) underReaders(ctx context.Context, rng *rand.Rand, what string, mayFail int,
	replace func(context.Context, *harness.Process) (time.Duration, error),
) error {
	for _, mount := range m.mounts[:2] {
		j, err := m.startJob(ctx, mount, "read")
		var times [replacements]time.Duration
		for i := 0; i < replacements && err == nil; i++ {
			trial.Sleep(ctx, trial.Between(rng, 0, 200*time.Millisecond))
			times[i], err = replace(ctx, mount)
		}
		if err != nil {
			return err
		}
		var count struct{ Calls, Failed int }
		said, err := j.end()
		if err = cmp.Or(err, json.Unmarshal([]byte(said), &count)); err != nil { //nolint:musttag // the case does not matter
			return err
		}
		slices.Sort(times[:])
		m.log.Say("%s: %d %s under 4 readers took %v at the median, and %v at most; %d of %d calls failed", mount.Name, replacements, what,
			times[replacements/2].Round(time.Millisecond), times[replacements-1].Round(time.Millisecond), count.Failed, count.Calls)
		if count.Failed > mayFail {
			return fmt.Errorf("%s: more than %d calls have failed", what, mayFail)
		}
	}
	return nil
}

func (m *maintenance) check(ctx context.Context) error {
	err := m.runAll(ctx, []string{"flush", "/back"})
	for _, mount := range m.mounts {
		err = errors.Join(err, mount.Terminate(settle))
	}
	return err
}

func (*maintenance) report() {}

package system

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/internal/daemon"
	"millrace/test/harness"
)

// Watch counts processes as parts of the system, with their descendants, whenever they run.
func (in *Instance) Watch(processes ...*harness.Process) {
	in.processes = append(in.processes, processes...)
}

// WatchExternal reports the costs of a process that is no part of the system. If it ends before
// the last measurement, stop must be called.
func (in *Instance) WatchExternal(name string, pid int) (stop func()) {
	in.external[name] = pid
	return func() { delete(in.external, name) }
}

// Meter times work, and counts what the system and its surroundings use. The processes are read
// closest to the work, since reading the traffic costs them CPU time. Unless profiles is empty, it
// is the prefix of the files of CPU profiles.
func (in *Instance) Meter(ctx context.Context, profiles string, work func() error) (s score.Sample, err error) {
	if profiles != "" && !in.profiling {
		stop := in.profile(ctx, profiles)
		in.profiling = true
		defer func() { in.profiling, err = false, errors.Join(err, stop()) }()
	}
	var before, after score.Counters
	if err := errors.Join(in.readTraffic(ctx, &before), in.readProcesses(&before)); err != nil {
		return s, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return s, err
	}
	s.Seconds = time.Since(began).Seconds()
	if in.Site.Writes > 0 && in.Objects && in.Flush == nil {
		unix.Sync() // a cache may still be storing what was written through it
	}
	err = errors.Join(in.readProcesses(&after), in.readTraffic(ctx, &after))
	s.Counters = after.Since(before)
	return s, err
}

func (in *Instance) readTraffic(ctx context.Context, c *score.Counters) (err error) {
	if c.Bucket, err = in.Site.Bucket.counters(); err != nil {
		return err
	}
	if in.Site.network != nil {
		if c.Sent, err = in.Site.network.Sent(); err != nil {
			return err
		}
	}
	if in.fetcher != nil {
		n, err := in.fetcher.Metric(ctx, "millrace_worker_ufs_read_bytes_total")
		c.Bucket[score.Fetched] = int64(n)
		return err
	}
	return nil
}

func (in *Instance) readProcesses(c *score.Counters) error {
	machine, err := rig.MachineCPU()
	c.MachineCPU = machine.Seconds()
	c.Processes = map[string]score.Usage{"commands": {CPU: rig.ChildrenCPU().Seconds(), External: true}}
	read := func(name string, pid int, external bool) error {
		cpu, cpuErr := rig.CPU(pid)
		written, ioErr := rig.Written(pid)
		peak, memoryErr := rig.PeakRSS(pid)
		if err := errors.Join(cpuErr, ioErr, memoryErr); err != nil {
			return fmt.Errorf("the costs of %s: %w", name, err)
		}
		u := c.Processes[name]
		c.Processes[name] = score.Usage{CPU: u.CPU + cpu.Seconds(), Written: u.Written + written, Peak: u.Peak + peak, External: external}
		return nil
	}
	for name, pid := range in.external {
		err = errors.Join(err, read(name, pid, true))
	}
	for _, p := range in.processes {
		if !p.Running() {
			continue
		}
		err = errors.Join(err, read(p.Name, p.PID(), false))
		for _, pid := range rig.Descendants(p.PID()) {
			_ = read(p.Name, pid, false) // it may be a helper that has just ended
		}
	}
	return err
}

// profile saves CPU profiles of a cluster's processes until stop is called. Their length must be
// known in advance, so they come in pieces, PREFIX.PROCESS.N.pprof, which `go tool pprof` merges.
func (in *Instance) profile(ctx context.Context, prefix string) (stop func() error) {
	var g errgroup.Group
	var stopped atomic.Bool
	for _, p := range in.processes {
		g.Go(func() error {
			for n := 0; p.HTTP != "" && p.Running() && !stopped.Load(); n++ {
				if err := saveProfile(ctx, p, fmt.Sprintf("%s.%s.%d.pprof", prefix, p.Name, n)); err != nil && p.Running() {
					return fmt.Errorf("profile %s: %w", p.Name, err)
				}
			}
			return nil
		})
	}
	return func() error {
		stopped.Store(true)
		return g.Wait()
	}
}

func saveProfile(ctx context.Context, p *harness.Process, path string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.HTTP+"/debug/pprof/profile?seconds=2", http.NoBody)
	if err != nil {
		return err
	}
	answer, err := daemon.OpsClient(p.Security).Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return err
	}
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", answer.Status, body)
	}
	return os.WriteFile(path, body, 0o644)
}

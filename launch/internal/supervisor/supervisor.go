// Package supervisor keeps child processes running, and merges their logs.
//
// Invariants:
//   - A process that exits is restarted with backoff, unless it has never been ready.
//   - A process does not outlive its supervisor: it gets SIGTERM even if this one is killed.
package supervisor

import (
	"context"
	"io"
	"log/slog"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/launch/process"
)

const (
	// The pause before a restart doubles from firstRestart to lastRestart. It is reset
	// when a process has run for steadyAfter.
	firstRestart = 500 * time.Millisecond
	lastRestart  = 30 * time.Second
	steadyAfter  = time.Minute
	// StopTimeout is how long a process gets to exit after SIGTERM.
	StopTimeout = 30 * time.Second
)

// Process is a child process to keep running. Its fields must not change once Run is called.
type Process struct {
	Name    string // in logs, and of its cgroup
	Exe     string
	Args    []string
	Environ []string
	HTTP    string    // the address of its /readyz
	Output  io.Writer // gets its stdout and stderr
	Log     *slog.Logger

	// If Cgroups is not nil, the process runs in a cgroup with these limits; 0 is no limit.
	Cgroups *daemon.Cgroups
	Memory  int64
	CPUs    float64

	wasReady atomic.Bool
}

// Run runs the process until ctx ends. It fails if the process exits before Ready has
// succeeded once, since a restart would fail in the same way.
func (s *Process) Run(ctx context.Context) error {
	pauses := wait.Doubling(firstRestart, lastRestart, 0)
	for {
		began := time.Now()
		p, err := s.start() //nolint:contextcheck // the process outlives ctx, until it has shut down
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return p.Terminate(StopTimeout)
		case <-p.Done():
		}
		if !s.wasReady.Load() {
			return p.Ended()
		}
		if time.Since(began) > steadyAfter {
			pauses.Reset()
		}
		pause := pauses.NextBackOff()
		s.Log.WarnContext(ctx, "an instance exited; restarting it", "instance", s.Name, "error", p.Ended(), "after", pause)
		if wait.For(ctx, pause) != nil {
			return nil //nolint:nilerr // it was stopped while it waited
		}
	}
}

func (s *Process) start() (*child.Process, error) {
	cmd := exec.CommandContext(context.Background(), s.Exe, s.Args...)
	cmd.Args[0] = "millrace" // not the name that this process may have been called by
	cmd.Env = s.Environ
	cmd.Stdout, cmd.Stderr = s.Output, s.Output
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if s.Cgroups != nil {
		attr, f, err := s.Cgroups.Make(s.Name, s.Memory, s.CPUs)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }()
		cmd.SysProcAttr = attr
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGTERM
	p, err := child.Start(cmd)
	return p, errs.Wrap(err, "start", s.Name)
}

// Ready asks the process whether it is ready, and returns nil if it is.
func (s *Process) Ready() error {
	if err := process.CheckReady(context.Background(), s.HTTP); err != nil {
		return err
	}
	s.wasReady.Store(true)
	return nil
}

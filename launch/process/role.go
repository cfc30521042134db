package process

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/child"
	"millrace/internal/security"
	"millrace/internal/wait"
)

// Role is a master, a worker or a mount as a process, which may be started again and
// again. Its methods may be called from any goroutine, those that start and end it by
// one at a time.
type Role struct {
	// Name is what messages call it.
	Name string
	// HTTP is where its HTTP server listens, HOST:PORT. It is set before the
	// server is asked.
	HTTP string
	// Security is how that server is asked.
	Security security.Transport

	addresses map[string]string // set by Program.Start

	mu    sync.Mutex
	child *child.Process // nil before the first start
}

// Start starts it by a command and does not wait for it.
func (p *Role) Start(cmd *exec.Cmd) error {
	started, err := child.Start(cmd)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.child = started
	return nil
}

func (p *Role) process() *child.Process {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.child
}

// Address returns where it listens, by a name of addresses.json, if Program.Start
// started it.
func (p *Role) Address(name string) string { return p.addresses[name] }

// PID returns the ID of the latest process. It was started.
func (p *Role) PID() int { return p.process().PID() }

// ServingPID is PID, but of a mount the child that its supervisor has now.
func (p *Role) ServingPID() int { return child.Serving(p.PID()) }

// Running reports whether it was started and has not ended.
func (p *Role) Running() bool {
	c := p.process()
	return c != nil && c.Running()
}

// Wait waits for the end of the latest process, and returns what exec.Cmd.Wait does. It was started.
func (p *Role) Wait() error { return p.process().Err() }

// Kill ends it as kill -9 does and waits until it is gone.
func (p *Role) Kill() {
	if c := p.process(); c != nil && c.Running() {
		serving, err := unix.PidfdOpen(p.ServingPID(), 0) // it dies with its supervisor
		if c.Kill(); err == nil {
			defer unix.Close(serving) //nolint:errcheck // it was only polled
			for err = unix.EINTR; errors.Is(err, unix.EINTR); {
				_, err = unix.Poll([]unix.PollFd{{Fd: int32(serving), Events: unix.POLLIN}}, int(stopTimeout.Milliseconds()))
			}
		}
	}
}

// Terminate ends it by SIGTERM, which must be clean.
func (p *Role) Terminate(timeout time.Duration) error {
	c := p.process()
	if c == nil {
		return fmt.Errorf("%s was never started", p.Name)
	}
	if err := c.Terminate(timeout); err != nil {
		return fmt.Errorf("%s: %w", p.Name, err)
	}
	return nil
}

// Pause stops it as SIGSTOP does: its sockets stay open and nobody answers.
func (p *Role) Pause() error { return child.Pause(p.ServingPID()) }

// Resume lets it go on.
func (p *Role) Resume() error { return syscall.Kill(p.ServingPID(), syscall.SIGCONT) }

// Poll is how often something is asked for that cannot be waited for.
const Poll = 20 * time.Millisecond

// Until waits until a condition of the process holds. It gives up when the
// process ends.
func (p *Role) Until(ctx context.Context, condition func() error) error {
	for {
		err := condition()
		if err == nil {
			return nil
		}
		c := p.process()
		if c == nil {
			return fmt.Errorf("%s was never started", p.Name)
		}
		if !c.Running() {
			return fmt.Errorf("%s: %w", p.Name, c.Ended())
		}
		if e := wait.For(ctx, Poll); e != nil {
			return fmt.Errorf("%s: %w", p.Name, errors.Join(e, err))
		}
	}
}

// Ready waits until it says that it is ready.
func (p *Role) Ready(ctx context.Context) error {
	return p.Until(ctx, func() error { return CheckReady(ctx, p.HTTP) })
}

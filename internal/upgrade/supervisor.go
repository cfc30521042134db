package upgrade

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/wait"
)

const (
	// A process has failed if it has not taken over, or has crashed by itself before steadyAfter. The pause
	// before the next one doubles from firstPause, and after maxFailures in a row the supervisor gives up.
	steadyAfter = 10 * time.Second
	firstPause  = 50 * time.Millisecond
	maxFailures = 9
	// watchEvery is how often the supervisor looks for a process that was killed and cannot end.
	watchEvery = 150 * time.Millisecond
	// signaled is added to the number of a signal in an exit status.
	signaled = 128
)

// Supervisor runs the command line of this process in a child, and holds what that deposits.
type Supervisor struct {
	Process *Process
	// Environ is that of the first child. Started is called when that runs.
	Environ []string
	Started func()
	Notify  func(notice string)
	// Unblock helps a child to end that is stuck in a system call which waits for the child itself. Its successor
	// would do that too, unless it is Exclusive: it needs the locks and sockets that the child has.
	Unblock   func(_ Files, ended <-chan struct{})
	Exclusive bool

	deposit Files // empty if the child is not to be replaced
	ending  sync.WaitGroup
}

// attempt is one child.
type attempt struct {
	*child.Process

	began     time.Time
	deposited atomic.Bool        // ever
	holds     atomic.Bool        // there is a deposit
	status    syscall.WaitStatus // when it has ended
}

// Run returns the exit status of the last child. The signal that ends ctx is passed on, and so is a second one.
func (s *Supervisor) Run(ctx context.Context) (status int, _ error) {
	defer s.close()
	var m *manifest
	for failures := 0; ; {
		a, err := s.attempt(ctx, m)
		if err != nil {
			return 1, err
		}
		how, crashed := fmt.Sprint("exit status ", a.status.ExitStatus()), time.Now()
		if status = a.status.ExitStatus(); a.status.Signaled() {
			status, how = signaled+int(a.status.Signal()), "signal: "+a.status.Signal().String()
		}
		if len(s.deposit) == 0 || a.status.ExitStatus() > signaled {
			return status, nil
		}
		if failures++; a.deposited.Load() && (a.status.Signaled() || time.Since(a.began) > steadyAfter) {
			failures = 0
		} else if failures == maxFailures || wait.For(context.WithoutCancel(ctx), firstPause<<failures) != nil {
			return 1, fmt.Errorf("the serving process keeps failing (%s); see the log above", how)
		}
		m = &manifest{}
		if err := json.NewDecoder(Reader(s.deposit[deposited][0])).Decode(m); err != nil {
			return 1, err
		}
		m.Files, m.Paused, m.Failure = s.deposit, cmp.Or(m.Paused, crashed), "the serving process has crashed ("+how+")"
		if s.deposit[requester] != nil {
			m.Failure = "the new binary has crashed (" + how + "), so the old one continues"
		}
	}
}

// close returns when all children have ended.
func (s *Supervisor) close() {
	if len(s.deposit) == 0 {
		return // who was stuck has been answered since
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.ending.Wait()
	}()
	s.Unblock(s.deposit, ended)
	s.deposit.Close()
}

// attempt runs a child until it is dead. m is nil for the first.
func (s *Supervisor) attempt(ctx context.Context, m *manifest) (*attempt, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "child"), os.NewFile(uintptr(pair[1]), "supervisor")
	defer Files{"": {ours, theirs}}.Close()
	c, err := connOf(ours)
	if err != nil {
		return nil, err
	}
	a := &attempt{began: time.Now()}
	a.holds.Store(m != nil)
	if a.Process, err = s.start(ctx, m, theirs); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	s.ending.Go(func() { <-a.Done() })
	var listening sync.WaitGroup
	listening.Go(func() { s.listen(c, a) })
	err = a.watch(ctx, m)
	_ = c.Close() // what it has sent without an answer does not count
	if listening.Wait(); s.Exclusive && len(s.deposit) > 0 && a.Running() {
		s.Unblock(s.deposit, a.Done())
	}
	return a, err
}

func (s *Supervisor) start(ctx context.Context, m *manifest, socket *os.File) (*child.Process, error) {
	cmd := &exec.Cmd{Args: s.Process.argv, Env: s.Environ, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	var err error
	if m == nil {
		defer s.Started()
		cmd.Path, err = Executable()
	} else {
		var f *os.File
		if f, err = m.leaveOpen(ctx); err != nil {
			return nil, err
		}
		defer f.Close()
		cmd.Path, cmd.Env = pathOf(m.Files[oldBinary][0]), pass(s.Process.environ, manifestEnv, f)
	}
	if err != nil {
		return nil, err
	}
	cmd.Env = pass(cmd.Env, supervisorEnv, socket)
	return child.StartInGroup(cmd)
}

// listen owns the deposit until c is closed. After an error, those of the child fail too.
func (s *Supervisor) listen(c *Conn, a *attempt) {
	defer func() { _, _ = c.socket.CloseRead(), c.socket.CloseWrite() }()
	for {
		told, err := c.receiveState()
		if err != nil {
			return
		}
		if told.State == nil {
			s.Notify(told.Notice)
		} else {
			s.deposit.Close()
			s.deposit = told.State.Files
			a.deposited.Store(true)
			a.holds.Store(len(s.deposit) > 0)
		}
		_ = c.send(Outcome{}) // it may have crashed
	}
}

// watch returns when the child does nothing any more. It fails if that has not taken over in time.
func (a *attempt) watch(ctx context.Context, m *manifest) (err error) {
	stop := func() {
		by, _ := errors.AsType[daemon.SignalError](context.Cause(ctx))
		a.Signal(cmp.Or[os.Signal](by.Signal, syscall.SIGTERM))
	}
	if m == nil || !m.Stop {
		defer context.AfterFunc(ctx, stop)()
	}
	defer daemon.OnSecondSignal(ctx, func() {
		stop()
		a.awaitEnd(time.Second) // for its last words
	})()
	for dying := 0; !a.awaitEnd(watchEvery); {
		if dying++; !a.holds.Load() || !child.IsStuck(a.PID()) {
			dying = 0
		} else if dying == 2 { // an execve(2) may look so for an instant
			a.Signal(syscall.SIGKILL)
			a.status = syscall.WaitStatus(syscall.SIGKILL)
			return err
		}
		if m != nil && !a.deposited.Load() && time.Since(a.began) > max(m.Timeout, time.Minute) {
			a.Signal(syscall.SIGKILL)
			err = errors.New("the serving process has crashed, and hangs at its restart")
		}
	}
	if exit, ok := errors.AsType[*exec.ExitError](a.Err()); ok {
		a.status, _ = exit.Sys().(syscall.WaitStatus)
	}
	return err
}

func (a *attempt) awaitEnd(d time.Duration) bool {
	select {
	case <-a.Done():
		return true
	case <-time.After(d):
		return false
	}
}

package upgrade

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// manifestEnv names the descriptor of the manifest.
	manifestEnv = "_MILLRACE_UPGRADE"
	// supervisorEnv names the socket to the supervisor.
	supervisorEnv = "_MILLRACE_SUPERVISOR"
	// checkEnv has the protocol number of the process that asks a binary about its state. It answers with checkPassed.
	checkEnv    = "_MILLRACE_UPGRADE_CHECK"
	checkPassed = "can take over"

	// The package's own Files.
	oldBinary, requester, deposited = "binary", "requester", "manifest"
)

// Files are what a successor inherits, by name.
type Files map[string][]*os.File

// Close closes all.
func (f Files) Close() {
	for _, group := range f {
		for _, file := range group {
			_ = file.Close() // nothing is buffered
		}
	}
}

// State is what a process leaves to its successor.
type State struct {
	Files Files `json:"-"`
	// Notes are for what needs no file.
	Notes map[string]string `json:"notes"`
	// Paused is when the process stopped its work.
	Paused time.Time `json:"paused"`
	// Timeout is how long the successor may take to commit.
	Timeout time.Duration `json:"timeout"`
}

type manifest struct {
	State

	Descriptors map[string][]uintptr `json:"descriptors"`
	Config      []byte               `json:"config"`  // of the old binary
	Name        []byte               `json:"name"`    // of the process
	Args        []byte               `json:"args"`    // of the old binary, separated by NUL
	Failure     string               `json:"failure"` // why the old binary is back
	Stop        bool                 `json:"stop"`    // a signal has come meanwhile
}

// Process is this process, as a successor and as a predecessor. Inherited, ReadConfig, Checking, Supervised and Revert
// take nil for one that is never upgraded.
type Process struct {
	argv, environ []string
	check         int
	config        []byte

	supervisor *os.File // a socket; nil without one
	telling    sync.Mutex

	mu          sync.Mutex
	inherited   *manifest // nil unless a Commit is due
	watchdog    *time.Timer
	predecessor *Conn // if that is another process
}

// Begin takes what the process has inherited, if anything, and removes the package's variables from
// the environment. A successor does not get those that are named in drop. ctx ends with a signal to stop.
func Begin(ctx context.Context, argv, environ []string, drop ...string) (*Process, error) {
	p, fd := &Process{argv: argv}, 0
	for _, kv := range environ {
		switch name, value, _ := strings.Cut(kv, "="); {
		case name == checkEnv:
			p.check, _ = strconv.Atoi(value)
		case name == manifestEnv:
			fd, _ = strconv.Atoi(value)
		case name == supervisorEnv:
			socket, _ := strconv.Atoi(value)
			unix.CloseOnExec(socket)
			p.supervisor = os.NewFile(uintptr(socket), "supervisor")
		case !slices.Contains(drop, name):
			p.environ = append(p.environ, kv)
		}
	}
	_, _, _ = os.Unsetenv(supervisorEnv), os.Unsetenv(manifestEnv), os.Unsetenv(checkEnv) // the names are valid
	if fd == 0 {
		return p, nil
	}
	f, m := os.NewFile(uintptr(fd), "manifest"), &manifest{Files: Files{}}
	defer f.Close()
	if err := json.NewDecoder(Reader(f)).Decode(m); err != nil {
		return nil, fmt.Errorf("take over from the old binary: %w", err)
	}
	for name, fds := range m.Descriptors {
		for _, fd := range fds {
			unix.CloseOnExec(int(fd))
			m.Files[name] = append(m.Files[name], os.NewFile(fd, name))
		}
	}
	_ = os.WriteFile("/proc/self/comm", m.Name, 0o600) // for pgrep
	p.inherited = m
	p.watchdog = time.AfterFunc(m.Timeout, func() { _ = p.Revert(ctx, fmt.Errorf("it was not ready within %v", m.Timeout)) })
	return p, nil
}

// Inherited returns the state of the predecessor; the zero value without one, or after Commit.
func (p *Process) Inherited() State {
	if p == nil {
		return State{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.inherited, &manifest{}).State
}

// ReadConfig reads the configuration file. The old binary gets it as it was, since an edit may be why it is back.
func (p *Process) ReadConfig(name string) (_ []byte, err error) {
	if p == nil {
		return os.ReadFile(name)
	}
	if m := p.inherited; m != nil && m.Failure != "" {
		p.config = m.Config
	} else {
		p.config, err = os.ReadFile(name)
	}
	return p.config, err
}

// Checking returns the protocol number of a process whose state this one is only to check that it could take over; else 0.
// It then calls PassCheck or fails, and starts nothing.
func (p *Process) Checking() (number int) {
	if p != nil {
		number = p.check
	}
	return number
}

// PassCheck answers the check.
func PassCheck() error {
	_, err := os.Stdout.WriteString(checkPassed)
	return err
}

// Commit ends the way back. The caller owns the Files with the name keep from now on, and the others are closed.
// It calls done when it works, which answers the request.
func (p *Process) Commit(keep string) (done func(version string) Outcome, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.predecessor != nil {
		if err := errors.Join(p.predecessor.send(Outcome{}), p.predecessor.Close()); err != nil {
			return nil, fmt.Errorf("the old process has stopped waiting: %w", err)
		}
	} else {
		p.watchdog.Stop()
	}
	m := p.inherited
	p.inherited, p.predecessor = nil, nil
	delete(m.Files, keep)
	return func(version string) Outcome {
		defer m.Files.Close()
		o := Outcome{Error: m.Failure, Version: version, Pause: time.Since(m.Paused)}
		for _, to := range m.Files[requester] {
			if err := json.NewEncoder(to).Encode(o); err != nil {
				break // it has stopped waiting
			}
		}
		if m.Stop {
			_ = unix.Kill(os.Getpid(), unix.SIGTERM) // cannot fail
		}
		return o
	}, nil
}

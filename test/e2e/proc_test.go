package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"

	"millrace/internal/child"
	"millrace/internal/daemon"
)

// stderrKept is how many bytes of a process's stderr the tests can see.
const stderrKept = 16 << 20

// proc is a process that may be started again and again. It ends with the
// test's own.
type proc struct {
	child  *child.Process // nil before the first launch
	stderr *child.Tail
	ports  []string // addresses that a later start may want again
}

// launch starts a command with an environment added to the test's own.
func (p *proc) launch(args, env []string, stdout *os.File) (err error) {
	cmd := exec.CommandContext(context.Background(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), env...)
	p.stderr = child.NewTail(stderrKept)
	cmd.Stderr = p.stderr
	if stdout != nil {
		cmd.Stdout = stdout
	}
	p.child, err = child.Start(cmd)
	return err
}

func (p *proc) running() bool { return p.child != nil && p.child.Running() }

// kill ends the process as kill -9 does, and waits until it is gone.
func (p *proc) kill() {
	if p.running() {
		p.child.Kill()
		p.reservePorts()
	}
}

// terminate ends the process by SIGTERM. That it does not end cleanly is an
// error.
func (p *proc) terminate() error {
	if p.child == nil {
		return errors.New("it was never started")
	}
	if err := p.child.Terminate(patience); err != nil {
		return fmt.Errorf("%w; its stderr:\n%s", err, p.stderr)
	}
	p.reservePorts()
	return nil
}

// reservePorts keeps the ports of a process that has ended from the tests that run beside it.
func (p *proc) reservePorts() {
	for _, address := range p.ports {
		if l, err := net.Listen("tcp", address); err == nil { // else a child of it still has the port
			_ = daemon.Release(context.Background(), l)
		}
	}
	p.ports = nil
}

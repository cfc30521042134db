package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"millrace/internal/daemon"
)

// Program is a build of millrace, and what its processes get.
type Program struct {
	Binary string
	// Enter is a command that runs another one elsewhere, as on another host. Empty:
	// here.
	Enter []string
	// Masters are the gRPC addresses of the cluster's masters. Empty: those of the
	// configuration.
	Masters []string
	Env     []string // added to this process's environment
}

// Command returns `millrace ARGS...`, which is not started and ends with ctx.
func (p Program) Command(ctx context.Context, args ...string) *exec.Cmd {
	line := slices.Concat(p.Enter, []string{p.Binary}, args)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Env = append(cmd.Environ(), p.Env...)
	if len(p.Masters) > 0 {
		cmd.Env = append(cmd.Env, "MILLRACE_MASTERS="+strings.Join(p.Masters, ","))
	}
	return cmd
}

// Run runs `millrace ARGS...` to its end, its output going to the given writers.
func (p Program) Run(ctx context.Context, stdout, stderr io.Writer, args ...string) error {
	cmd := p.Command(ctx, args...)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("millrace %s: %w", strings.Join(args, " "), err)
	}
	return nil
}

// stopTimeout is how long a role may take to end that does not become ready.
const stopTimeout = 30 * time.Second

// Start starts a role, "master", "worker" or "mount", and waits until it is ready and
// has said where it listens: its ports may be any. dataDir is that of its
// addresses.json.
func (p Program) Start(ctx context.Context, role, dataDir string, stderr io.Writer, args ...string) (*Role, error) {
	// Those of an earlier start are of no use.
	if err := os.Remove(filepath.Join(dataDir, daemon.AddressesFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	cmd := p.Command(context.WithoutCancel(ctx), append([]string{role}, args...)...)
	cmd.Stderr = stderr
	// Asked to end rather than killed, a mount takes itself away.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	r := &Role{Name: role}
	if err := r.Start(cmd); err != nil {
		return nil, err
	}
	err := r.Until(ctx, func() (err error) {
		r.addresses, err = Addresses(dataDir, role)
		return err
	})
	if err == nil {
		r.HTTP = r.Address("http")
		err = r.Ready(ctx)
	}
	if err == nil {
		return r, nil
	}
	if r.Running() {
		err = errors.Join(err, r.Terminate(stopTimeout))
	}
	return nil, fmt.Errorf("start the %s: %w", role, err)
}

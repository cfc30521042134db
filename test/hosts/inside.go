package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"millrace/internal/child"
	"millrace/internal/testenv"
)

// insideVariable is set in a program that Main runs.
const insideVariable = "MILLRACE_TEST_INSIDE"

// Inside reports whether this program has namespaces of its own.
func Inside() bool { return os.Getenv(insideVariable) != "" }

// Main runs a program, or its tests, in a network and a mount namespace of its
// own: main is called there, in another process. Where they cannot be had it is
// called here. Main returns its exit status. Signals that end a program are
// passed on, and it has timeout to end.
func Main(main func() int, timeout time.Duration) (status int) {
	if Inside() || testenv.Namespaces.Missing() != nil {
		return main()
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	err := again(ctx, timeout)
	if exit := new(exec.ExitError); errors.As(err, &exit) && exit.Exited() {
		return exit.ExitCode()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// again runs this program once more, in namespaces of its own.
func again(ctx context.Context, timeout time.Duration) error {
	// Shared, so that hosts, which have slave namespaces, see an unmount.
	cmd, err := inNewNetwork(context.WithoutCancel(ctx), "mount --make-rshared /", os.Args[1:])
	if err != nil {
		return err
	}
	cmd.Env = append(os.Environ(), insideVariable+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNS
	p, err := child.Start(cmd)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return p.Terminate(timeout)
	case <-p.Done():
		return p.Err()
	}
}

// Again returns a command that runs this program once more. If this one is Inside, that one can make a
// Network of its own. It shares the mounts, since a copy of them would keep disks in use.
func Again(ctx context.Context, args ...string) (*exec.Cmd, error) {
	if Inside() {
		return inNewNetwork(ctx, "true", args)
	}
	self, err := os.Executable()
	return exec.CommandContext(ctx, self, args...), err
}

// inNewNetwork returns a command that runs a script and then this program.
func inNewNetwork(ctx context.Context, script string, args []string) (*exec.Cmd, error) {
	self, err := os.Executable()
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", "ip link set lo up && " + script + ` && exec "$0" "$@"`, self}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWNET}
	return cmd, err
}

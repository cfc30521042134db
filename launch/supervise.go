package launch

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"millrace/fuse"
	"millrace/internal/daemon"
	"millrace/internal/upgrade"
)

// Supervise runs the command line of this process, which mounts, in a child. It holds the mount's connection, so that
// another child can continue after a crash. It returns the exit status of the last. withRoles says that the
// command is `up`. Of d it needs Process, Environ and Output.
func Supervise(ctx context.Context, d Deps, withRoles bool) (status int, _ error) {
	signal.Ignore(syscall.SIGPIPE)
	daemon.OutliveHangup()
	s := &upgrade.Supervisor{
		Process: d.Process, Environ: d.Environ, Exclusive: withRoles,
		Unblock: func(f upgrade.Files, ended <-chan struct{}) { fuse.Unblock(f[mountFiles], ended) },
		Started: func() {
			if fd, err := strconv.Atoi(d.Environ.Get(readyFDEnv)); err == nil {
				_ = syscall.Close(fd) // the child has it
			}
		},
		Notify: func(state string) {
			if err := daemon.Manager(d.Environ.Get(managerEnv)).Tell(context.WithoutCancel(ctx), daemon.State(state)); err != nil {
				fmt.Fprintln(d.Output, "millrace: cannot notify the service manager:", err)
			}
		},
	}
	return s.Run(ctx)
}

// deposit leaves the supervisor with the files from which the mount can continue after a crash.
func (r *remounts) deposit(files []*os.File) error {
	s, err := r.newState(nil)
	if err != nil {
		return err
	}
	defer maps.Clone(s.Files).Close()
	s.Files[mountFiles], s.Timeout = files, upSuccessorTimeout
	return r.deps.Process.Deposit(s)
}

// ended follows the end of the mount in this process.
func (r *remounts) ended() {
	if !r.suspended.Load() && r.resources.mount() == nil {
		r.deps.Process.Withdraw()
	}
}

package launch

import (
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"syscall"
	"time"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/upgrade"
	"millrace/launch/process"
)

// The names in upgrade.State, beside those of listeners.
const (
	lockFiles          = "lock"
	mountFiles         = "mount"
	madeMountPointNote = "made_mount_point"
)

const orphanTimeout = 3 * time.Second

// resources opens what a process keeps through upgrades and crashes: the lock of its data directory, and its TCP listeners.
// So ports that the system chose stay the same, and connections wait instead of being refused.
type resources struct {
	process *upgrade.Process
	open    map[string]syscall.Conn
	notes   map[string]string
}

func newResources(p *upgrade.Process) *resources {
	r := &resources{process: p, open: map[string]syscall.Conn{}, notes: map[string]string{}}
	maps.Copy(r.notes, p.Inherited().Notes)
	return r
}

// mount returns the files of the suspended mount that this process has yet to resume, if any.
func (r *resources) mount() []*os.File { return r.process.Inherited().Files[mountFiles] }

func (r *resources) listen(ctx context.Context, name string, e daemon.Endpoint) (l net.Listener, err error) {
	name += " " + e.Address
	if inherited := r.process.Inherited().Files[name]; inherited != nil {
		l, err = net.FileListener(inherited[0])
	} else {
		l, err = daemon.Listen(ctx, e)
	}
	if socket, ok := l.(*net.TCPListener); ok {
		r.open[name] = socket
	}
	return l, err
}

func (r *resources) lock(dir, setting string) (l *daemon.Lock, err error) {
	var f *os.File
	if inherited := r.process.Inherited().Files[lockFiles]; inherited == nil {
		l, err = r.lockAnew(dir, setting)
	} else if f, err = upgrade.Dup(inherited[0]); err == nil {
		l, err = daemon.LockFileOf(dir, setting, f)
	}
	if r.open[lockFiles] = l; err == nil {
		err = l.SetHolder(r.mainPID())
	}
	return l, err
}

// lockAnew waits for the child of a supervisor that was killed, which ends a moment after that.
func (r *resources) lockAnew(dir, setting string) (*daemon.Lock, error) {
	for until := time.Now().Add(orphanTimeout); ; <-time.After(process.Poll) {
		l, err := daemon.LockDir(dir, setting)
		if !errors.Is(err, errs.Busy) || !r.process.Supervised() || daemon.Running(dir) != nil || time.Now().After(until) {
			return l, err
		}
	}
}

// mainPID is the process that the user or the service manager has started.
func (r *resources) mainPID() int {
	if r.process.Supervised() {
		return os.Getppid()
	}
	return os.Getpid()
}

// copyTo adds a copy of each.
func (r *resources) copyTo(files upgrade.Files) error {
	for name, c := range r.open {
		f, err := upgrade.Dup(c)
		if err != nil {
			return errs.Wrap(err, "pass on", name)
		}
		files[name] = []*os.File{f}
	}
	return nil
}

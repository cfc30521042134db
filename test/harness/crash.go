package harness

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// Crash kills the serving process of a mount, and returns after how long another one has answered.
func (p *Process) Crash(ctx context.Context) (time.Duration, error) {
	pid, began := p.ServingPID(), time.Now()
	if pid == p.PID() {
		return 0, fmt.Errorf("%s has no supervisor", p.Name)
	}
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		return 0, err
	}
	err := p.Until(ctx, func() error {
		if unix.Kill(pid, 0) == nil {
			return fmt.Errorf("process %d has not ended", pid)
		}
		return unix.Statfs(fmt.Sprintf("/proc/%d/root%s", p.PID(), p.MountPoint), new(unix.Statfs_t))
	})
	return time.Since(began), err
}

package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// CopyDir makes a directory, which may be a mount point, a copy of another one.
func CopyDir(ctx context.Context, from, to string) error {
	if err := errors.Join(Empty(to), os.MkdirAll(to, 0o700)); err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "cp", "-a", "--sparse=always", from+"/.", to).CombinedOutput(); err != nil {
		return fmt.Errorf("copy %s: %w: %s", from, err, out)
	}
	return nil
}

// SaveImage copies the data directory at one instant, as a volume snapshot does. The process is paused meanwhile.
func (p *Process) SaveImage(ctx context.Context, to string) error {
	if !p.Running() {
		return CopyDir(ctx, p.DataDir(), to)
	}
	if err := p.Pause(); err != nil {
		return err
	}
	return errors.Join(CopyDir(ctx, p.DataDir(), to), p.Resume())
}

// LoadImage kills the process, and replaces its data directory by a copy of an image. Like a
// restored volume, that survives a power cut.
func (p *Process) LoadImage(ctx context.Context, from string) error {
	p.Kill()
	if err := CopyDir(ctx, from, p.DataDir()); err != nil {
		return err
	}
	dir, err := os.Open(p.DataDir())
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close())
}

// Clone makes a worker with a copy of another one's data directory, on other ports of its host. It is
// not started, and not among Workers: the caller closes it.
func (c *Cluster) Clone(ctx context.Context, original *Process) (*Process, error) {
	c.mu.Lock()
	p := c.newProcess("worker", len(c.workers), original, map[string]int{"grpc": 7870, "data": 7871, "http": 7872})
	err := c.configureWorker(p)
	c.mu.Unlock()
	return p, errors.Join(err, original.SaveImage(ctx, p.DataDir()))
}

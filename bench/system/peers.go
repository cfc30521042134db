package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/score"
	"millrace/launch/process"
	"millrace/test/harness"
)

// Peers returns the other file systems, with their defaults and a cache on the disk where they have
// one. Each reader gets a mount with a cache of its own.
func Peers() []System { return []System{JuiceFS("juicefs"), GeeseFS(), Rclone()} }

// GeeseFS keeps its cache in memory.
func GeeseFS() System {
	return objectPeer("geesefs", func(s *Site, point, _ string) []string {
		e := s.Bucket.Endpoint
		// To complete a large upload, the server may need more than the default of 30 s.
		return []string{"-f", "--http-timeout", "10m", "--endpoint", e.URL, "--region", e.Region, BucketName, point}
	})
}

// Rclone is `rclone mount`.
func Rclone() System {
	return objectPeer("rclone", func(s *Site, point, cache string) []string {
		return []string{
			"mount", ":s3:" + BucketName, point, "--s3-provider", "Other", "--s3-endpoint", s.Bucket.Endpoint.URL, "--s3-env-auth",
			fmt.Sprint("--read-only=", s.Writes == 0), "--vfs-cache-mode", "full", "--cache-dir", cache, "--config", os.DevNull,
		}
	})
}

// objectPeer is a program that shows each object as a file.
func objectPeer(program string, args func(s *Site, point, cache string) []string) System {
	return System{Name: program, Kind: score.Peer, programs: []string{program}, start: func(ctx context.Context, in *Instance) error {
		in.Objects = true
		return in.mount(ctx, program, func(point, cache string) []string { return args(in.Site, point, cache) })
	}}
}

// mount runs a FUSE file system in the foreground, once for each reader.
func (in *Instance) mount(ctx context.Context, program string, args func(point, cache string) []string) error {
	for i := range in.Site.readers() {
		if err := in.addMount(ctx, fmt.Sprint("mount-", i), in.peerProgram(program), args); err != nil {
			return err
		}
	}
	return nil
}

// addMount is mount for one further reader.
func (in *Instance) addMount(ctx context.Context, name string, program process.Program, args func(point, cache string) []string) error {
	point, err := in.newRoot()
	if err != nil {
		return err
	}
	dir := filepath.Join(in.Dir, name)
	p := harness.NewProcess(name, dir, program, args(point, filepath.Join(dir, "cache"))...)
	p.MountPoint = point
	if err := p.Start(); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	in.Watch(p)
	in.Defer(func() error { return unmount(p) })
	return p.Until(ctx, func() error { return isMounted(point) })
}

func (in *Instance) peerProgram(name string) process.Program {
	return process.Program{Binary: name, Env: append(Env(in.Site.Bucket.Endpoint), "HOME="+in.Dir)}
}

func isMounted(dir string) error {
	var here, above unix.Stat_t
	err := errors.Join(unix.Stat(dir, &here), unix.Stat(filepath.Dir(dir), &above))
	if err == nil && here.Dev == above.Dev {
		return fmt.Errorf("nothing is mounted at %s", dir)
	}
	return err
}

// unmount ends a file system. Each exits in its own way, so only what is left counts.
func unmount(p *harness.Process) error {
	_ = unix.Unmount(p.MountPoint, unix.MNT_DETACH)
	defer time.AfterFunc(stopTimeout/6, p.Kill).Stop()
	_ = p.Wait()
	if err := unix.Kill(-p.PID(), unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) { // its children
		return err
	}
	return p.Close()
}

package mounter

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// The pauses between the starts of a mount that keeps failing.
	firstPause, longestPause = 50 * time.Millisecond, 5 * time.Second
	// holdLimit is how long programs wait for a mount to come back before they get errors.
	holdLimit = 2 * time.Minute
	// stopTimeout is how long a process may take to exit before it is killed.
	stopTimeout = 75 * time.Second
	// maxConnections bounds the connections of one volume. All but the last are of dead
	// mounts, and serve only files that were opened there.
	maxConnections = 8
)

// mount is a volume with what serves it. Between startWatching and stopWatching, process
// and connections belong to the goroutine that watches.
type mount struct {
	Volume
	owner *Mounter
	dir   string

	process      *child.Process // nil until the first start
	connections  []*connection
	stopWatching func()
	inheriting   atomic.Bool // another mounter's process may serve it
}

func (v *mount) recordFile() string { return filepath.Join(v.dir, "volume.json") }
func (v *mount) dataDir() string    { return filepath.Join(v.dir, "data") }
func (v *mount) point() string      { return filepath.Join(v.dir, "mount") }

func (v *mount) makeFiles() error {
	record, err := json.Marshal(v.Volume)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(v.point(), 0o700), os.MkdirAll(v.Target, 0o750)); err != nil {
		return err
	}
	return daemon.WriteFile(v.recordFile(), record, 0o600)
}

// serve starts a process, and binds its mount over whatever is at the target.
func (v *mount) serve(ctx context.Context) error {
	if err := detach(v.point()); err != nil {
		return err
	}
	p, err := v.owner.start(ctx, v.Volume, v.point(), v.dataDir())
	if err != nil {
		return err
	}
	c := v.hold(ctx, p)
	if err := v.bind(ctx); err != nil {
		if c != nil {
			c.close()
		}
		p.Kill()
		return errs.Wrap(err, "bind the mount to", v.Target)
	}
	v.process = p
	if c != nil {
		v.connections = append(v.connections, c)
	}
	v.closeConnections(maxConnections)
	return nil
}

// hold returns the connection of a process; nil if it cannot be had.
func (v *mount) hold(ctx context.Context, p *child.Process) *connection {
	c, err := holdConnection(p.PID())
	if err != nil {
		v.owner.log.WarnContext(ctx, "if this mount's process dies, programs get errors until it is back", "target", v.Target, "err", err)
	}
	return c
}

// bind puts the new mount at the target, and redirects the calls that wait for the dead one.
func (v *mount) bind(ctx context.Context) error {
	if n := len(v.connections); n > 0 {
		s := &standIn{volume: v.Volume, names: v.owner.names}
		v.connections[n-1].handTo(ctx, s)
		defer s.release()
		defer time.AfterFunc(bindTimeout, s.release).Stop()
	}
	return unix.Mount(v.point(), v.Target, "", unix.MS_BIND, "")
}

// closeConnections closes all connections but the newest ones.
func (v *mount) closeConnections(keep int) {
	for ; len(v.connections) > keep; v.connections = v.connections[1:] {
		v.connections[0].close()
	}
}

func (v *mount) startWatching(ctx context.Context) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var watcher sync.WaitGroup
	watcher.Go(func() { v.watch(ctx) })
	v.stopWatching = func() {
		cancel()
		watcher.Wait()
	}
}

// watch brings the mount back whenever its process ends.
func (v *mount) watch(ctx context.Context) {
	log := v.owner.log.With("path", v.Path, "target", v.Target)
	v.inherit(ctx, log)
	pauses := wait.Doubling(firstPause, longestPause, 0.2)
	for ctx.Err() == nil {
		if started := time.Now(); v.process != nil {
			select {
			case <-ctx.Done():
				return
			case <-v.process.Done():
				for _, c := range v.connections {
					c.stall()
				}
				log.WarnContext(ctx, "the process of a mount has ended", "err", v.process.Ended())
			}
			if time.Since(started) > longestPause {
				pauses.Reset()
			}
		}
		for lost := time.Now(); wait.For(ctx, pauses.NextBackOff()) == nil; {
			err := v.serve(ctx)
			if err == nil {
				v.owner.restarts.Inc()
				log.InfoContext(ctx, "the mount is back", "after", time.Since(lost))
				break
			}
			log.WarnContext(ctx, "the mount is not back yet", "err", err)
			if time.Since(lost) > holdLimit {
				v.closeConnections(0)
			}
		}
	}
}

func (v *mount) stopServing() {
	v.closeConnections(0)
	if v.process != nil && v.process.Running() {
		if err := v.process.Terminate(stopTimeout); err != nil {
			v.owner.log.Warn("the process of a mount ended badly", "target", v.Target, "err", err)
		}
	}
}

// remove removes whatever exists of the volume on this node.
func (v *mount) remove() error {
	v.closeConnections(0) // first, so that unmounting waits for no dead process
	err := detach(v.Target)
	v.stopServing()
	if err != nil {
		return err
	}
	return errors.Join(removeEmpty(v.Target), v.removeFiles())
}

func (v *mount) removeFiles() error {
	if err := errors.Join(detach(v.point()), removeEmpty(v.point())); err != nil {
		return err // RemoveAll would delete the volume's files
	}
	return os.RemoveAll(v.dir)
}

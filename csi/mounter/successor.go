package mounter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/child"
	"millrace/internal/wait"
)

var (
	// ErrRetired is returned by Serve when a successor has asked for the volumes. Their processes continue until
	// that has taken them over, or until Stop. Serve may be called again if the successor has ended.
	ErrRetired = errors.New("another mounter takes over")
	// ErrNoPredecessor is for Mounter.TakeOver.
	ErrNoPredecessor = errors.New("no process serves the volume")
)

// Ready fails while a volume may depend on the mounter before this one.
func (m *Mounter) Ready() error {
	if !m.restored.Load() {
		return errors.New("the volumes are not known yet")
	}
	for _, kept := range m.kept.Range {
		if v := kept.(*mount); v.inheriting.Load() {
			return fmt.Errorf("the volume at %s is not taken over yet", v.Target)
		}
	}
	return nil
}

// leave ends the care for all volumes, but not their processes.
func (m *Mounter) leave() {
	m.left = slices.DeleteFunc(m.left, func(v *mount) bool { return v.process == nil || !v.process.Running() })
	for _, kept := range m.kept.Range {
		v := kept.(*mount)
		v.stopWatching()
		v.closeConnections(0)
		m.left = append(m.left, v)
	}
	m.kept.Clear()
	m.volumes.Set(0)
}

// Stop follows ErrRetired, and ends the processes that nobody has taken over.
func (m *Mounter) Stop() {
	var stopping sync.WaitGroup
	for _, v := range m.left {
		stopping.Go(v.stopServing)
	}
	stopping.Wait()
}

// inherit returns when the volume has no process of another mounter any more, or ctx has ended.
func (v *mount) inherit(ctx context.Context, log *slog.Logger) {
	for pauses := wait.Doubling(longestPause/5, time.Minute, 0.2); v.inheriting.Load(); {
		// A process that is killed just after its start may have the connection already.
		p, err := v.owner.TakeOver(context.WithoutCancel(ctx), v.Volume, v.point(), v.dataDir())
		switch {
		case err == nil:
			v.adopt(ctx, p, log)
		case !errors.Is(err, ErrNoPredecessor):
			log.WarnContext(ctx, "the volume stays with the old mounter for now", "err", err)
			if wait.For(ctx, pauses.NextBackOff()) != nil {
				return
			}
			continue
		}
		v.inheriting.Store(false)
	}
}

// adopt enters a process that has taken over. Its mount point was in the other mounter's namespace.
func (v *mount) adopt(ctx context.Context, p *child.Process, log *slog.Logger) {
	if c := v.hold(ctx, p); c != nil {
		v.connections = append(v.connections, c)
	}
	v.process = p
	if err := cmp.Or(detach(v.point()), unix.Mount(v.Target, v.point(), "", unix.MS_BIND, "")); err != nil {
		log.WarnContext(ctx, "the process of a mount will not be able to unmount it", "err", err)
	}
	log.InfoContext(ctx, "took the volume over")
}

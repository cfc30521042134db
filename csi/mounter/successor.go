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

// takeOversAtOnce is low, since each needs memory twice, and pauses its volume for longer beside others.
const takeOversAtOnce = 2

var (
	// ErrRetired is returned by Serve when a successor has asked for the volumes. Their processes continue until
	// that has taken them over, or until Stop. Serve may be called again if the successor has ended.
	ErrRetired = errors.New("another mounter takes over")
	// ErrNoPredecessor is for Mounter.TakeOver.
	ErrNoPredecessor = errors.New("no process serves the volume")
)

// Ready fails while a volume may depend on the mounter before this one. It never fails again, since Kubernetes
// deletes an old pod that is not ready.
func (m *Mounter) Ready() error {
	if !m.restored.Load() {
		return errors.New("the volumes are not known yet")
	}
	for _, kept := range m.kept.Range {
		if v := kept.(*mount); v.inheriting.Load() && !m.wasReady.Load() {
			return fmt.Errorf("the volume at %s is not taken over yet", v.Target)
		}
	}
	m.wasReady.Store(true)
	return nil
}

// leave ends the care for all volumes, but not their processes.
func (m *Mounter) leave() {
	m.left = slices.DeleteFunc(m.left, func(v *mount) bool { return !v.isServed() })
	for _, kept := range m.kept.Range {
		v := kept.(*mount)
		v.stopWatching()
		v.closeConnections(0)
		m.left = append(m.left, v)
	}
	m.kept.Clear()
	m.volumes.Set(0)
}

func (v *mount) isServed() bool { return v.process != nil && v.process.Running() }

// reclaim gives a volume the process that it had before this mounter retired, and reports whether that still runs.
func (m *Mounter) reclaim(ctx context.Context, v *mount) bool {
	i := slices.IndexFunc(m.left, func(old *mount) bool { return old.Volume == v.Volume && old.isServed() })
	if i < 0 {
		return false
	}
	v.adopt(ctx, m.left[i].process)
	m.left = slices.Delete(m.left, i, i+1)
	return true
}

// HasProcesses reports whether Stop would end any.
func (m *Mounter) HasProcesses() bool { return slices.ContainsFunc(m.left, (*mount).isServed) }

// Stop follows Serve, and ends the processes that nobody has taken over.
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
		select {
		case v.owner.takingOver <- struct{}{}:
		case <-ctx.Done():
			return
		}
		// A process that is killed just after its start may have the connection already.
		p, err := v.owner.TakeOver(context.WithoutCancel(ctx), v.Volume, v.point(), v.dataDir())
		<-v.owner.takingOver
		switch {
		case err == nil:
			v.adopt(ctx, p)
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

// adopt enters a process that has taken over. Its mount point may have been in the other mounter's namespace.
func (v *mount) adopt(ctx context.Context, p *child.Process) {
	log := v.owner.log.With("path", v.Path, "target", v.Target)
	if c := v.hold(ctx, p); c != nil {
		v.connections = append(v.connections, c)
	}
	v.process = p
	if err := cmp.Or(detach(v.point()), unix.Mount(v.Target, v.point(), "", unix.MS_BIND, "")); err != nil {
		log.WarnContext(ctx, "the process of a mount will not be able to unmount it", "err", err)
	}
	log.InfoContext(ctx, "took the volume over")
}

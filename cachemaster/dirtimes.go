package cachemaster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/feature"
)

// Object stores keep no modification times of directories, so the masters do. A change
// sets the time in the leader's memory, from where it is saved to Raft in batches.
//
// A crash loses the last batch. So that this cannot make a directory look old, a change
// waits for Raft if the saved time of one of its directories is older than maxUnsavedAge.

const (
	// maxUnsavedAge bounds how far a crash of the leader can set a directory's time back.
	maxUnsavedAge = time.Hour
	// dirTimeStep is the least by which a change advances a time, whatever the clock says.
	// Programs that keep times as seconds in a float64 still see it.
	dirTimeStep = time.Microsecond
	// saveTimeout bounds a wait for Raft, after which times stay in memory for the next batch.
	saveTimeout = 2 * time.Second
)

// unsavedTimes are the times of directories that Raft does not have yet.
type unsavedTimes struct {
	wake   chan struct{}
	saving chan struct{} // held during a save
	// changed is set, by a hash, for the under-stores that ever had a time here. The others need no lock.
	changed [1 << 12]atomic.Bool

	mu    sync.Mutex
	times map[fsm.DirID]int64
}

func newUnsavedTimes() *unsavedTimes {
	return &unsavedTimes{wake: make(chan struct{}, 1), saving: make(chan struct{}, 1), times: make(map[fsm.DirID]int64)}
}

func (u *unsavedTimes) storeChanged(id fsm.DirID) *atomic.Bool {
	return &u.changed[id.Floor().Store%uint64(len(u.changed))]
}

// get returns the time of a directory; 0 if none is unsaved.
func (u *unsavedTimes) get(id fsm.DirID) int64 {
	if !u.storeChanged(id).Load() {
		return 0
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return max(u.times[id], u.times[id.Floor()])
}

// advance sets a directory's time to t, or to just after the one that it has. When there
// are too many, the older half is evicted into the floors.
func (u *unsavedTimes) advance(id fsm.DirID, t int64) {
	u.storeChanged(id).Store(true)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.times[id] = max(t, u.times[id]+int64(dirTimeStep))
	if len(u.times) > fsm.MaxDirTimes {
		median := slices.Sorted(maps.Values(u.times))[len(u.times)/2]
		for old, at := range u.times {
			if at <= median && old != old.Floor() {
				delete(u.times, old)
				u.times[old.Floor()] = max(u.times[old.Floor()], at)
			}
		}
	}
	u.signal()
}

func (u *unsavedTimes) signal() {
	select {
	case u.wake <- struct{}{}:
	default: // it was told already
	}
}

func (u *unsavedTimes) list() []fsm.DirTime {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := make([]fsm.DirTime, 0, len(u.times))
	for id, t := range u.times {
		all = append(all, fsm.DirTime{DirID: id, Time: t})
	}
	return all
}

// saved drops what Raft has applied, unless it has advanced since.
func (u *unsavedTimes) saved(batch []fsm.DirTime) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, t := range batch {
		if u.times[t.DirID] == t.Time {
			delete(u.times, t.DirID)
		}
	}
}

// dirID returns the ID of the directory p; false if its time is not the masters' to keep.
func (m *Master) dirID(p string) (fsm.DirID, bool) {
	at, bound := m.ns.PlaceOf(p)
	return fsm.DirIDOf(&at.Mount, at.Path), bound && !namespace.IsFileSystem(at.Mount)
}

// dirTime returns when a directory was last changed through the cluster; 0 if it never was.
func (m *Master) dirTime(id fsm.DirID) (int64, error) {
	unsaved := m.unsaved.get(id) // first: a time leaves the memory after it is in the file
	saved, err := m.store.DirTime(id)
	return max(unsaved, saved), err
}

// modified returns the modification time of f; the zero time if it has none.
func (m *Master) modified(f *namespace.File) (time.Time, error) {
	if !f.LacksTime() {
		return f.Info.MTime, nil
	}
	t, err := m.dirTime(fsm.DirIDOf(&f.Mount, f.Info.Path))
	if err != nil {
		return time.Time{}, errs.E(errs.Unavailable, "read the time of", f.Path, err)
	}
	if changed := time.Unix(0, t); t != 0 && changed.After(f.Info.MTime) {
		return changed, nil
	}
	return f.Info.MTime, nil
}

// touchDirs gives directories the current time.
func (m *Master) touchDirs(dirs []string) {
	now := m.now().UnixNano()
	for _, p := range dirs {
		if id, ok := m.dirID(p); ok {
			was, _ := m.dirTime(id) // fails only when this master has stopped
			m.unsaved.advance(id, max(now, was+int64(dirTimeStep)))
		}
	}
}

// secureDirTimes returns when a crash cannot make the directories at and above changed
// paths look old. It fails only if this master leads no more: its caller then repeats the
// call at the next leader.
func (m *Master) secureDirTimes(ctx context.Context, paths ...string) error {
	atRisk := func() bool { return slices.ContainsFunc(paths, m.farFromSaved) }
	if !atRisk() {
		return nil
	}
	if err := m.saveDirTimes(ctx, atRisk); err == nil || errors.Is(err, errs.NotLeader) {
		return err
	}
	return m.lead(ctx)
}

// farFromSaved reports whether a directory at or above p is more than maxUnsavedAge ahead of Raft.
func (m *Master) farFromSaved(p string) bool {
	for dir := range changes.Upward(p) {
		if id, ok := m.dirID(dir); ok {
			if unsaved := m.unsaved.get(id); unsaved != 0 {
				if saved, _ := m.store.DirTime(id); unsaved-saved > int64(maxUnsavedAge) {
					return true
				}
			}
		}
	}
	return false
}

// saveDirTimes saves all unsaved times, if that is still needed when earlier saves have
// ended. So calls that wait at the same time share a Raft entry.
func (m *Master) saveDirTimes(ctx context.Context, needed func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	select {
	case m.unsaved.saving <- struct{}{}:
		defer func() { <-m.unsaved.saving }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !needed() {
		return nil
	}
	if err := m.useIfKnown(ctx, feature.DirTimes); err != nil {
		return err
	}
	for batch := range slices.Chunk(m.unsaved.list(), fsm.MaxDirTimesAtOnce) {
		if _, err := m.raft.apply(ctx, fsm.Command{SetDirTimes: &fsm.SetDirTimes{Times: batch}}); err != nil {
			return err
		}
		m.unsaved.saved(batch)
	}
	return nil
}

// flushDirTimes saves the unsaved times, if there are any.
func (m *Master) flushDirTimes(ctx context.Context) error {
	return m.saveDirTimes(ctx, func() bool {
		m.unsaved.mu.Lock()
		defer m.unsaved.mu.Unlock()
		return len(m.unsaved.times) > 0
	})
}

// keepDirTimes saves the times of directories until ctx ends. This master leads.
func (m *Master) keepDirTimes(ctx context.Context) {
	for failing := false; sleep(ctx, systemClock{}, writeNoticePause) == nil; {
		select {
		case <-m.unsaved.wake:
		case <-ctx.Done():
			return
		}
		err := m.flushDirTimes(ctx)
		if err != nil {
			m.unsaved.signal()
			if !failing && ctx.Err() == nil {
				m.log.WarnContext(ctx, "the times of changed directories are only in this leader's memory; saving them is tried again", "error", err)
			}
		}
		failing = err != nil
	}
}

// prepareHandOver saves the unsaved times before another master is to lead.
func (m *Master) prepareHandOver(ctx context.Context) {
	if !m.leading.Load() {
		return
	}
	if err := m.flushDirTimes(ctx); err != nil {
		m.log.WarnContext(ctx, "the latest times of changed directories were not saved", "error", err)
	}
}

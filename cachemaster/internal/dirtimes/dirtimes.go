// Package dirtimes keeps the modification times of directories in object stores, which have
// none. A change sets the time in the leader's memory, from where it is saved to Raft in batches.
//
// A crash loses the last batch. So that this cannot make a directory look old, a change waits
// for Raft if the saved time of one of its directories is older than maxUnsavedAge.
//
// # Times of directories
//
// A directory's modification time advances when it is created, and when an entry in it is created, stored, removed
// or renamed. The mount that makes the change shows it immediately, using its own clock; other mounts show the
// leader's time once the invalidation arrives. HDFS and local directories store these times themselves. For S3,
// the masters store them in Raft under the under-store's URI, so they survive restarts, leader changes, and ufs rm
// followed by ufs add.
//   - Changes made directly in the bucket do not update directory times. If other programs write there, base
//     cleanups on file times.
//   - Keep clocks synchronized. A mount whose clock is ahead of the leader's keeps its own time, and adds a
//     microsecond when the leader's advances. But it attributes the leader's first new time to its own change if
//     that is at most 2 s earlier, so another mount's change within the skew may not show in the time.
//   - The masters keep the times of 50,000 directories. Beyond that the oldest is evicted, and its time becomes
//     the minimum for all directories of that under-store, even unchanged ones.
//   - Writing a/b/c sets the time of each directory it creates, and of their parent. If the leader cannot tell
//     which are new (just after its election, or with freshness=always), all ancestors get the time.
//   - Times are saved every 200 ms, and before a leadership transfer. Only a directory's first change in an hour
//     waits for that Raft write. So if the leader crashes, a directory changed in its last 200 ms can revert to an
//     earlier time, by at most an hour.
package dirtimes

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// maxUnsavedAge bounds how far a crash of the leader can set a directory's time back.
	maxUnsavedAge = time.Hour
	// dirTimeStep is the least by which a change advances a time, whatever the clock says.
	// Programs that keep times as seconds in a float64 still see it.
	dirTimeStep = time.Microsecond
	// saveTimeout bounds a wait for Raft, after which times stay in memory for the next batch.
	saveTimeout = 2 * time.Second
	// savePause is the least time between two batches.
	savePause = 200 * time.Millisecond
)

// Raft is what Times needs of the replicated state; see replica.Replica.
type Raft interface {
	Apply(context.Context, fsm.Command) (fsm.Result, error)
	Leading() bool
	Confirm(context.Context) error
}

// Deps is what Times is given.
type Deps struct {
	Raft Raft
	// Saved returns the time that the state machine has for a directory.
	Saved func(fsm.DirID) (int64, error)
	// PlaceOf resolves a path through the mount table.
	PlaceOf func(path string) (namespace.Place, bool)
	Now     func() time.Time
	Log     *slog.Logger
}

// Times are the modification times of directories. It is safe for concurrent use.
type Times struct {
	Deps

	unsaved *unsavedTimes
}

// New returns Times without unsaved changes.
func New(deps Deps) *Times { return &Times{Deps: deps, unsaved: newUnsavedTimes()} }

// dirID returns the ID of the directory p; false if its time is not the masters' to keep.
func (d *Times) dirID(p string) (fsm.DirID, bool) {
	at, bound := d.PlaceOf(p)
	return fsm.DirIDOf(&at.Mount, at.Path), bound && !namespace.IsFileSystem(at.Mount)
}

// timeOf returns when a directory was last changed through the cluster; 0 if it never was.
func (d *Times) timeOf(id fsm.DirID) (int64, error) {
	unsaved := d.unsaved.get(id) // first: a time leaves the memory after it is in the file
	saved, err := d.Saved(id)
	return max(unsaved, saved), err
}

// ModTime returns the modification time of f; the zero time if it has none.
func (d *Times) ModTime(f *namespace.File) (time.Time, error) {
	if !f.LacksTime() {
		return f.Info.MTime, nil
	}
	t, err := d.timeOf(fsm.DirIDOf(&f.Mount, f.Info.Path))
	if err != nil {
		return time.Time{}, errs.E(errs.Unavailable, "read the time of", f.Path, err)
	}
	since := f.Info.MTime
	if a := f.Info.Attr; a != nil && !a.CTime.IsZero() { // the time was set then
		since = a.CTime
	}
	if changed := time.Unix(0, t); t != 0 && changed.After(since) {
		return changed, nil
	}
	return f.Info.MTime, nil
}

// Touch gives directories the current time.
func (d *Times) Touch(dirs []string) {
	now := d.Now().UnixNano()
	for _, p := range dirs {
		if id, ok := d.dirID(p); ok {
			was, _ := d.timeOf(id) // fails only when this master has stopped
			d.unsaved.advance(id, max(now, was+int64(dirTimeStep)))
		}
	}
}

// Secure returns when a crash cannot make the directories at and above changed
// paths look old. It fails only if this master leads no more: its caller then repeats the
// call at the next leader.
func (d *Times) Secure(ctx context.Context, paths ...string) error {
	atRisk := func() bool { return slices.ContainsFunc(paths, d.farFromSaved) }
	if !atRisk() {
		return nil
	}
	if err := d.save(ctx, atRisk); err == nil || errors.Is(err, errs.NotLeader) {
		return err
	}
	return d.Raft.Confirm(ctx)
}

// farFromSaved reports whether a directory at or above p is more than maxUnsavedAge ahead of Raft.
func (d *Times) farFromSaved(p string) bool {
	for dir := range changes.Upward(p) {
		if id, ok := d.dirID(dir); ok {
			if unsaved := d.unsaved.get(id); unsaved != 0 {
				if saved, _ := d.Saved(id); unsaved-saved > int64(maxUnsavedAge) {
					return true
				}
			}
		}
	}
	return false
}

// save saves all unsaved times, if that is still needed when earlier saves have
// ended. So calls that wait at the same time share a Raft entry.
func (d *Times) save(ctx context.Context, needed func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	select {
	case d.unsaved.saving <- struct{}{}:
		defer func() { <-d.unsaved.saving }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !needed() {
		return nil
	}
	for batch := range slices.Chunk(d.unsaved.list(), fsm.MaxDirTimesAtOnce) {
		if _, err := d.Raft.Apply(ctx, fsm.Command{SetDirTimes: &fsm.SetDirTimes{Times: batch}}); err != nil {
			return err
		}
		d.unsaved.saved(batch)
	}
	return nil
}

// flush saves the unsaved times, if there are any.
func (d *Times) flush(ctx context.Context) error {
	return d.save(ctx, func() bool {
		d.unsaved.mu.Lock()
		defer d.unsaved.mu.Unlock()
		return len(d.unsaved.times) > 0
	})
}

// Run saves the times of directories until ctx ends. This master leads.
func (d *Times) Run(ctx context.Context) {
	for failing := false; wait.For(ctx, savePause) == nil; {
		select {
		case <-d.unsaved.wake:
		case <-ctx.Done():
			return
		}
		err := d.flush(ctx)
		if err != nil {
			await.Poke(d.unsaved.wake)
			if !failing && ctx.Err() == nil {
				d.Log.WarnContext(ctx, "the times of changed directories are only in this leader's memory; saving them is tried again", "error", err)
			}
		}
		failing = err != nil
	}
}

// PrepareHandOver saves the unsaved times before another master is to lead.
func (d *Times) PrepareHandOver(ctx context.Context) {
	if !d.Raft.Leading() {
		return
	}
	if err := d.flush(ctx); err != nil {
		d.Log.WarnContext(ctx, "the latest times of changed directories were not saved", "error", err)
	}
}

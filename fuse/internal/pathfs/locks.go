package pathfs

import (
	"cmp"
	"context"
	"errors"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// What locks mean for an open file: which file it is, and how it gets to see what the last holder
// wrote.

func (o *openFile) LockKey() locktable.Key {
	if inode := o.opening.inode.Load(); inode != 0 {
		return locktable.Key{Inode: inode}
	}
	return o.node.lockKey()
}

func (n *node) lockKey() locktable.Key {
	return locktable.Key{Path: n.path(), Removal: n.removal.Load()}
}

// JoinLocks returns locks that hold across mounts, unless the path is read-only.
func (o *openFile) JoinLocks() (*locktable.File, error) {
	f := o.fs
	if f.locksObject(o) {
		defer f.lockPath(pathlock.Change, target{node: o.node}).Unlock()
		return f.joinObject(o)
	}
	defer f.lockPath(pathlock.Read, target{node: o.node}).Unlock()
	f.locked.Add(o.Path(), struct{}{})
	v, _ := f.table.state(o.node)
	return f.Locks.Join(o.LockKey(), v.Writable || v.draft != nil), nil
}

// isLocked reports whether programs lock a file, or have done so lately.
func (w *Through) isLocked(n *node) bool {
	return w.Locks.Find(n.lockKey()) != nil || w.locked.Contains(n.path())
}

func (o *openFile) MoveToNewest() gofuse.Status {
	f, n := o.fs, o.node
	if mirrored, ok := f.mirrored(o.opening); ok {
		return mirrored.Ops.MoveToNewest()
	}
	lock := f.lockPath(pathlock.Change, target{node: n})
	var moved bool
	var err error
	switch v, _ := f.table.state(n); {
	case v.draft != nil && v.draft.superseded.Load():
		err = openfile.ErrOldVersion
	case n.removed.Load():
	case v.draft == nil:
		moved, err = f.moveReaders(o)
	default:
		moved, err = f.Through.refreshDraft(v.draft)
	}
	if n.removed.Load() && n.removal.Load() == 0 { // a draft has lost its name, and not to a removal by this mount
		_, missing := f.Client.Stat(f.Req.Life, n.path(), client.StatOptions{})
		err = cmp.Or(f.checkNotMoved(n, missing), err)
	}
	if lock.Unlock(); moved {
		f.Kernel.DropPages(n.id)
	} else if f.Through != nil && f.Through.mayBeMisnamed(n) {
		f.dentries.dropName(n.path())
	}
	status := f.Faults.Status("lock", n.path(), err)
	if errors.Is(err, openfile.ErrMoved) {
		return openfile.LockMoved
	}
	return status
}

// checkNotMoved follows a lookup of the path of a locked node. A file that was removed can still be locked: programs that
// remove their lock files rely on that. One that was renamed has its locks at the new path.
func (f *FS) checkNotMoved(n *node, lookup error) error {
	if errs.KindOf(lookup) != errs.NotFound {
		return lookup
	}
	removed, err := f.Locks.WasRemoved(n.path())
	if err == nil && !removed {
		return openfile.ErrMoved
	}
	return err
}

// moveReaders brings the readers of a node to the newest version, for one of them that has got a lock. They share
// their pages, so all must be programs that lock the file: others would read bytes of two versions.
func (f *FS) moveReaders(o *openFile) (moved bool, _ error) {
	n := o.node
	v, _ := f.table.state(n)
	e, err := f.Client.Stat(f.Req.Life, n.path(), client.StatOptions{WithTicket: true})
	switch {
	case err != nil:
		return false, f.checkNotMoved(n, err)
	case e.Size+v.size == 0 || fileattr.DerivedNumber(e) == v.ino:
		return false, nil
	}
	f.Entries.Drop(e.Path)
	if o.opening.backing.IsSet() || o.opening.gone.Load() || fileattr.TypeOf(e) != fileattr.TypeFile || !f.awaitLockers(o.opening) {
		return false, openfile.ErrOldVersion
	}
	file, err := f.OpenEntry(f.Req.Life, e)
	if err != nil {
		return false, err
	}
	o.opening.readFrom(&source{file: file})
	n.resizing.Store(resizeUnsent)
	f.table.relabel(n, e)
	return true, nil
}

// awaitLockers reports whether all descriptors of an opening have asked for a lock. It gives the others a moment
// to do that, or to be closed.
func (f *FS) awaitLockers(of *opening) bool {
	ctx, cancel := context.WithTimeout(f.Req.Life, closeTimeout)
	defer cancel()
	neverLocked := func(h *openfile.Handle) bool {
		o, ok := h.Ops.(*openFile)
		return ok && o.opening == of && h.Locks.Load() == nil
	}
	for f.Files.Some(neverLocked) {
		if wait.For(ctx, time.Millisecond) != nil {
			return false
		}
	}
	return true
}

// maxLockFile is the size up to which a file that can be replaced is not passed through. It may well be a counter
// or a lock file, and copying one page costs little.
const maxLockFile = 4 << 10

// mayPassThrough reports false for a file whose readers may have to move to another version.
func (f *FS) mayPassThrough(e *client.Entry) bool {
	return !e.WriteBack && (!e.Writable || e.Size > maxLockFile && !f.locked.Contains(e.Path))
}

// mayBeMisnamed reports whether the kernel may still have a name for n that another host has taken
// from it. A program that removes its lock file has the next holder compare that name with the file
// which it has locked.
func (w *Through) mayBeMisnamed(n *node) bool {
	if w.table.hasDir(n.path()) { // whose names are never dropped
		return false
	}
	if v, _ := w.table.state(n); v.draft != nil || n.removed.Load() {
		return n.removed.Load() && n.removal.Load() == 0
	}
	e, _, _ := w.Entries.Resolve(w.Req.Life, n.path())
	return e == nil || !w.table.stillIs(n, e)
}

// confirmLocksAt comes before the file at a path is renamed, replaced or removed.
func (w *Through) confirmLocksAt(p string) error {
	return w.Locks.Confirm(w.Req.Life, locktable.Key{Path: p})
}

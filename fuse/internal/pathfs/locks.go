package pathfs

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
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
	if f.Through != nil {
		f.Through.locked.Add(o.Path(), struct{}{})
	}
	v, _ := f.table.state(o.node)
	return f.Locks.Join(o.LockKey(), v.Writable || v.draft != nil), nil
}

// isLocked reports whether programs lock a file, or have done so lately.
func (w *Through) isLocked(n *node) bool {
	return w.Locks.Find(n.lockKey()) != nil || w.locked.Contains(n.path())
}

func (o *openFile) MoveToNewest(flock bool) gofuse.Status {
	if o.opening.inode.Load() != 0 {
		o.fs.trees.ExpireAnswers()
	}
	if w := o.fs.Through; w != nil {
		return w.moveToNewest(o, flock)
	}
	return o.fs.checkReader(o, flock)
}

// checkReader follows the grant of a lock to a reader, which cannot move. If it is behind, a lock of
// fcntl(2) is refused, which protects databases; one of flock(2) is not, since `flock FILE command`
// opens the file again.
func (f *FS) checkReader(o *openFile, flock bool) gofuse.Status {
	if flock || o.node.removed.Load() {
		return gofuse.OK
	}
	v, _ := f.table.state(o.node)
	e, err := f.Client.Stat(f.Req.Life, o.node.path(), client.StatOptions{})
	if errs.KindOf(err) == errs.NotFound {
		return gofuse.OK
	} else if err == nil && e.Size+v.size > 0 && fileattr.DerivedNumber(e) != v.ino {
		f.Entries.Drop(e.Path)
		err = openfile.ErrOldVersion
	}
	return f.Faults.Status("lock", o.node.path(), err)
}

func (w *Through) moveToNewest(o *openFile, flock bool) (status gofuse.Status) {
	n := o.node
	lock := w.lockPath(pathlock.Change, target{node: n})
	var moved bool
	switch v, _ := w.table.state(n); {
	case v.draft != nil && v.draft.superseded.Load() && !flock:
		status = w.Faults.Status("lock", lock.Path, openfile.ErrOldVersion)
	case v.draft == nil || n.removed.Load():
		status = w.checkReader(o, flock)
	default:
		var err error
		moved, err = w.refreshDraft(v.draft)
		status = w.Faults.Status("lock", lock.Path, err)
	}
	if lock.Unlock(); moved {
		w.Kernel.DropPages(n.id)
	} else if w.mayBeMisnamed(n) {
		w.dentries.dropName(n.path())
	}
	return status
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

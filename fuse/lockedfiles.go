package fuse

import (
	"errors"
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// What locks mean for an open file: which file it is, and how it gets to see what the last holder
// wrote. treelocks.go has what is different in a tree.

var errOldVersion error = errs.E(errs.Stale, "", "", errors.New("the descriptor reads an older version of the file than the lock is for")).
	WithHint("open the file again, or for writing")

func (o *openFile) lockKey() locktable.Key {
	if o.tree != nil {
		return locktable.Key{Inode: o.tree.inode}
	}
	if inode := o.opening.inode.Load(); inode != 0 {
		return locktable.Key{Inode: inode}
	}
	return o.node.lockKey()
}

func (n *node) lockKey() locktable.Key {
	return locktable.Key{Path: n.path(), Removal: n.removal.Load()}
}

// sharedMemory ends the name of the file that SQLite's WAL mode maps, and locks several times for each
// statement. That works within one mount only, whatever the locks do.
const sharedMemory = "-shm"

func isShared(p string) bool { return !strings.HasSuffix(p, sharedMemory) }

// joinLocks returns the locks of an open file. They hold across mounts unless its path is read-only.
func (f *fsys) joinLocks(o *openFile) (*locktable.File, error) {
	shared := o.tree != nil
	if !shared {
		v, _ := f.table.state(o.node)
		shared = v.writable || v.draft != nil
	}
	return f.locks.Join(o.lockKey(), shared && isShared(o.node.path())), nil
}

func (w *writable) joinLocks(o *openFile) (*locktable.File, error) {
	if o.tree == nil {
		defer w.lockPath(pathlock.Read, target{node: o.node}).Unlock()
		w.locked.Add(o.node.path(), struct{}{})
	}
	return w.fsys.joinLocks(o)
}

// isLocked reports whether programs lock a file, or have done so lately.
func (w *writable) isLocked(n *node) bool {
	return w.locks.Find(n.lockKey()) != nil || w.locked.Contains(n.path())
}

// removeNodes takes the name from the nodes of a path and from their locks: what comes there
// next is another file.
func (w *writable) removeNodes(p string) {
	removal := max(w.removals.Add(1), 1)
	for _, n := range w.table.nodesAt(p) {
		n.removal.Store(removal)
	}
	w.locks.Rekey(locktable.Key{Path: p}, locktable.Key{Path: p, Removal: removal})
	w.removeNumbered(p)
}

// moveToNewest follows the grant of a lock. A reader cannot move. If it is behind, a lock of
// fcntl(2) is refused, which protects databases; one of flock(2) is not, since `flock FILE command`
// opens the file again.
func (f *fsys) moveToNewest(o *openFile, flock bool) gofuse.Status {
	if flock || o.node.removed.Load() {
		return gofuse.OK
	}
	v, _ := f.table.state(o.node)
	e, err := f.client.Stat(f.req.life, o.node.path(), client.StatOptions{})
	if errs.KindOf(err) == errs.NotFound {
		return gofuse.OK
	} else if err == nil && e.Size+v.size > 0 && inode(e) != v.ino {
		f.entries.Drop(e.Path)
		err = errOldVersion
	}
	return f.faults.status("lock", o.node.path(), err)
}

func (w *writable) moveToNewest(o *openFile, flock bool) (status gofuse.Status) {
	n := o.node
	lock := w.lockPath(pathlock.Change, target{node: n})
	var moved bool
	switch v, _ := w.table.state(n); {
	case v.draft != nil && v.draft.superseded.Load() && !flock:
		status = w.faults.status("lock", lock.Path, errOldVersion)
	case v.draft == nil || n.removed.Load():
		status = w.fsys.moveToNewest(o, flock)
	default:
		var err error
		moved, err = w.refreshDraft(v.draft)
		status = w.faults.status("lock", lock.Path, err)
	}
	if lock.Unlock(); moved {
		w.pass.dropPages(n.id)
	} else if w.mayBeMisnamed(n) {
		w.dentries.dropName(n.path())
	}
	return status
}

// mayBeMisnamed reports whether the kernel may still have a name for n that another host has taken
// from it. A program that removes its lock file has the next holder compare that name with the file
// which it has locked.
func (w *writable) mayBeMisnamed(n *node) bool {
	if w.table.hasDir(n.path()) { // whose names are never dropped
		return false
	}
	if v, _ := w.table.state(n); v.draft != nil || n.removed.Load() {
		return n.removed.Load() && n.removal.Load() == 0
	}
	e, _, _ := w.entries.Resolve(w.req.life, n.path())
	return e == nil || !w.table.stillIs(n, e)
}

// confirmLocks comes before a commit. It fails the writer unless the file's locks still hold.
func (w *writable) confirmLocks(d *draft) {
	if err := w.locks.Find(d.node.lockKey()).Confirm(w.req.life); err != nil {
		d.writer.Fail(err)
	}
}

// confirmLocksAt comes before the file at a path is renamed, replaced or removed.
func (w *writable) confirmLocksAt(p string) error {
	return w.locks.Find(locktable.Key{Path: p}).Confirm(w.req.life)
}

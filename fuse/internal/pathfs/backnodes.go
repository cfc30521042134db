package pathfs

import (
	"errors"
	"time"

	"millrace/client"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// Where path nodes meet tree nodes under write-back, also in a read-only mount. An object that enters
// the tree keeps its path node for those who hold that. Lookups and opens go to a tree node.

var errOtherStore error = errs.E(errs.CrossStore, "", "", errors.New("the two names are in different under-stores"))

// nameOf returns the tree's name for a target.
func (f *FS) nameOf(at target) (client.Name, error) {
	a, _ := f.Entries.Peek(at.node.path())
	if a.Entry == nil {
		var err error
		if a.Entry, _, err = f.Entries.Resolve(f.Req.Life, at.node.path()); err != nil {
			return client.Name{}, err
		} else if a.Entry == nil {
			return client.Name{}, errs.NotFound
		}
	}
	return client.Name{Mount: a.Entry.MountID, Path: at.path()}, nil
}

// adopt has what is at a target enter the tree; unless ifVersion is empty, only with those bytes.
func (f *FS) adopt(at target, ifVersion string) (*client.Entry, error) {
	name, err := f.nameOf(at)
	if err != nil {
		return nil, err
	}
	defer f.Entries.Invalidate([]string{name.Path}, nil)
	return f.trees.Leader.SetAttrAt(f.Req.Life, name, ifVersion, client.AttrChange{}, client.XattrsAny)
}

// entered has a path node, and those who read it, follow its object into the tree.
func (f *FS) entered(n *node, e *client.Entry) {
	if !e.Dir {
		f.keepNumber(n, e)
		f.carryReaders(n.path())
	}
	f.table.turn(n, e, time.Now())
}

// keepNumber has the file of e show the inode number of its object, unless it shows one already.
func (f *FS) keepNumber(object *node, e *client.Entry) {
	if v, _ := f.table.state(object); v.Inode() == nil && !f.trees.HasInode(e.Inode().Number) {
		f.Numbers.Set(e.Inode().Number, f.Numbers.Of(v.ino))
	}
}

// carryReaders has those who read the objects at some paths go on with the tree's files, which outlast
// their keys. Those who have other bytes stay as they are.
func (f *FS) carryReaders(paths ...string) {
	for _, p := range paths {
		all, done := f.readings(p)
		for _, r := range all {
			if r.entry.Inode() != nil {
				continue
			}
			if e, err := f.adopt(target{node: r.node}, r.entry.Tag); err == nil && e.Size == r.entry.Size {
				f.keepNumber(r.node, e)
				f.table.relabel(r.node, e)
				f.mirror(r.node, r.opening, e)
			}
		}
		done()
	}
}

// beforeEdit has those who read the object at a path see the changes that this mount is about to make.
func (f *FS) beforeEdit(p string) {
	all, done := f.readings(p)
	defer done()
	for _, r := range all {
		if r.opening.inode.Load() == 0 {
			lock := f.lockPath(pathlock.Change, target{node: r.node})
			f.carryReaders(lock.Path)
			lock.Unlock()
		}
	}
}

// mirror has the readers of an object follow the tree's file of e from now on. If they cannot, they keep their
// version, and their locks are refused once that is outdated.
func (f *FS) mirror(n *node, o *opening, e *client.Entry) {
	if o.inode.CompareAndSwap(0, e.Inode().Number) && !o.backing.IsSet() && !o.gone.Load() {
		fh, _ := f.trees.OpenMirror(e, n.id)
		o.mirror.Store(fh)
	}
	f.table.recordOpening(n, o)
}

// mirrored returns the descriptor of the tree by which an opening is read, if it has one. o may be nil.
func (f *FS) mirrored(o *opening) (*openfile.Handle, bool) {
	if o == nil || o.mirror.Load() == 0 {
		return nil, false
	}
	return f.Files.Get(o.mirror.Load())
}

// dropPathName has the kernel look the name of an object up again that has entered the tree. That
// needs the lock of its directory, whose holder may wait for the caller.
func (f *FS) dropPathName(n *node) {
	if n.dir {
		return
	}
	f.Req.FollowUp(func() {
		if f.table.get(n.id) == n && !n.removed.Load() {
			f.dentries.dropName(n.path())
		}
	})
}

// joinObject has an object enter the tree, since other hosts lock it by its inode. One that this mount
// has removed before is locked within it.
func (f *FS) joinObject(o *openFile) (*locktable.File, error) {
	n, inode := o.node, &o.opening.inode
	if inode.Load() == 0 && !n.removed.Load() {
		f.carryReaders(n.path())
		f.dropPathName(n)
	}
	if inode.Load() == 0 && !n.removed.Load() { // it has other bytes by now
		e, err := f.adopt(target{node: n}, "")
		if errs.KindOf(err) == errs.NotFound {
			return nil, openfile.ErrMoved
		} else if err != nil {
			return nil, err
		}
		f.mirror(n, o.opening, e)
	}
	return f.Locks.Join(o.LockKey(), inode.Load() != 0), nil
}

// locksObject reports whether an open file is locked by inode. Its locks stay by
// path if they began so, or its draft did, before the under-store had write-back.
func (f *FS) locksObject(o *openFile) bool {
	if f.trees == nil {
		return false
	}
	v, _ := f.table.state(o.node)
	return o.opening.inode.Load() != 0 || v.Back && v.Writable && v.draft == nil && f.Locks.Find(o.node.lockKey()) == nil
}

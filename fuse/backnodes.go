package fuse

import (
	"errors"
	"path"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// Where path nodes meet tree nodes under write-back, also in a read-only mount. An object that enters
// the tree keeps its path node for those who hold that. Lookups and opens go to a tree node.

var errOtherStore error = errs.E(errs.CrossStore, "", "", errors.New("the two names are in different under-stores"))

// standFile answers a lookup by path that has found a file of a tree.
func (t *treeFS) standFile(out *gofuse.EntryOut, e *client.Entry, asked time.Time, pid uint32) {
	own := *e
	if own.Asked = asked; e.IsLink() { // it has the times of its target
		own.Asked = time.Time{}
	}
	name := path.Base(e.Path)
	sent, toWrite := t.sent.wants(pid, name)
	if n := t.stand(out, &own, toWrite); sent {
		t.sent.found(pid, name, n.id)
		t.fs.callers.served(pid, e.Path)
	}
	if t.fs.entries.Outdated(e.Path, false, asked) {
		out.SetEntryTimeout(0)
		out.SetAttrTimeout(0)
	}
}

// standListed gives an entry of a listing by path its node, if it is a file of a tree and as recent
// as an answer by inode would be.
func (t *treeFS) standListed(out *gofuse.EntryOut, l listed) {
	e := *l.entry
	if e.Asked = l.asked; !e.Dir && !e.IsLink() && t.mayList(&e) && !t.fs.entries.Outdated(e.Path, false, l.asked) {
		t.stand(out, &e, false)
	}
}

// recheckFiles has the kernel ask about the files that an invalidation covers; GetAttr then finds the
// names that are outdated. Those that another client has changed are suspects, since the kernel does
// not ask before it refuses a file as a directory.
func (t *treeFS) recheckFiles(notice client.Notice) (suspects []suspect) {
	for p, n := range t.answers.covered(notice) {
		if t.dropAttr(n); notice.Direct {
			suspects = append(suspects, suspect{node: &node{firstPath: p}, inTree: true})
		}
	}
	return suspects
}

// nameOf returns the tree's name for a target.
func (t *treeFS) nameOf(at target) (client.Name, error) {
	a, _ := t.fs.entries.Peek(at.node.path())
	if a.Entry == nil {
		var err error
		if a.Entry, _, err = t.fs.entries.Resolve(t.fs.req.life, at.node.path()); err != nil {
			return client.Name{}, err
		} else if a.Entry == nil {
			return client.Name{}, errs.NotFound
		}
	}
	return client.Name{Mount: a.Entry.MountID, Path: at.path()}, nil
}

// adopt has what is at a target enter the tree; unless ifVersion is empty, only with those bytes.
func (t *treeFS) adopt(at target, ifVersion string) (*client.Entry, error) {
	name, err := t.nameOf(at)
	if err != nil {
		return nil, err
	}
	defer t.fs.entries.Invalidate([]string{name.Path}, nil)
	return t.trees.SetAttrAt(t.fs.req.life, name, ifVersion, client.AttrChange{}, client.XattrsAny)
}

// entered has a path node, and those who read it, follow its object into the tree.
func (t *treeFS) entered(n *node, e *client.Entry) {
	if !e.Dir {
		t.keepNumber(n, e)
		t.carryReaders(n.path())
	}
	t.fs.table.turn(n, e, time.Now())
}

// keepNumber has the file of e show the inode number of its object, unless it shows one already.
func (t *treeFS) keepNumber(object *node, e *client.Entry) {
	if v, _ := t.fs.table.state(object); v.inode() == nil && t.nodes.of(e.Inode().Number) == nil {
		t.fs.numbers.set(e.Inode().Number, t.fs.numbers.of(v.ino))
	}
}

// carryReaders has those who read the objects at some paths go on with the tree's files, which outlast
// their keys. Those who have other bytes stay as they are.
func (t *treeFS) carryReaders(paths ...string) {
	for _, p := range paths {
		all, done := t.fs.readings(p)
		for _, r := range all {
			if r.entry.Inode() != nil {
				continue
			}
			if e, err := t.adopt(target{node: r.node}, r.entry.Tag); err == nil && e.Size == r.entry.Size {
				t.keepNumber(r.node, e)
				t.fs.table.relabel(r.node, e)
				t.fs.readVersion(r.opening, e)
				r.opening.inode.Store(e.Inode().Number)
			}
		}
		done()
	}
}

// dropPathName has the kernel look the name of an object up again that has entered the tree. That
// needs the lock of its directory, whose holder may wait for the caller.
func (t *treeFS) dropPathName(n *node) {
	if n.dir {
		return
	}
	t.fs.req.workers.Go(func() {
		if t.fs.table.get(n.id) == n && !n.removed.Load() {
			t.fs.dentries.dropName(n.path())
		}
	})
}

func (t *treeFS) joinLocks(o *openFile) (*locktable.File, error) {
	if !t.locksObject(o) {
		return t.fileSystem.joinLocks(o)
	}
	return t.joinObject(o)
}

// joinObject has an object enter the tree, since other hosts lock it by its inode. One that has lost
// its name before is locked within this mount.
func (t *treeFS) joinObject(o *openFile) (*locktable.File, error) {
	n, inode := o.node, &o.opening.inode
	if inode.Load() == 0 && !n.removed.Load() {
		t.carryReaders(n.path())
		t.dropPathName(n)
	}
	if inode.Load() == 0 && !n.removed.Load() { // it has other bytes by now
		if e, err := t.adopt(target{node: n}, ""); err == nil {
			inode.CompareAndSwap(0, e.Inode().Number)
		} else if errs.KindOf(err) != errs.NotFound {
			return nil, err
		}
	}
	return t.fs.locks.Join(o.lockKey(), inode.Load() != 0 && isShared(n.path())), nil
}

// locksObject reports whether an open file is a path node that is locked by inode. Its locks stay by
// path if they began so, or its draft did, before the under-store had write-back.
func (t *treeFS) locksObject(o *openFile) bool {
	if o.tree != nil {
		return false
	}
	v, _ := t.fs.table.state(o.node)
	return o.opening.inode.Load() != 0 || v.back && v.writable && v.draft == nil && t.fs.locks.Find(o.node.lockKey()) == nil
}

func (b *backFS) joinLocks(o *openFile) (*locktable.File, error) {
	if !b.t.locksObject(o) {
		return b.fileSystem.joinLocks(o)
	}
	defer b.w.lockPath(pathlock.Change, target{node: o.node}).Unlock()
	return b.t.joinObject(o)
}

package tree

import (
	"errors"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/errs"
	"millrace/ufs"
)

// How the names of an under-store enter the tree that lies over it.

var (
	// errOutdated becomes TreeResult.outdated.
	errOutdated         = errors.New("what the leader saw of the under-store is outdated")
	errKeyTooLong error = errs.Errorf(errs.Invalid, "with write=back a path below the under-store may have up to %d bytes", MaxKey)
)

// Names returns the names that an operation is about.
func Names(op *api.TreeOp) (names []*api.TreeName) { return wire.NamesOf(op) }

func (c *change) placeByPath(at *api.TreeName) (p place, _ error) {
	dir, name := ufs.Split(string(at.GetPath()))
	switch p.path, p.name = string(at.GetPath()), name; {
	case len(p.path) >= MaxKey:
		return p, errKeyTooLong
	case !ufs.ValidPath(p.path):
		return p, errs.Errorf(errs.Invalid, "%q is no path of a file", p.path)
	}
	if p.dir = c.At(c.op.GetVolume(), dir); !p.dir.Exists() {
		return p, errs.Errorf(errs.NotFound, "there is no directory %s", dir)
	}
	return p, nil
}

// adoptAll lets the tree know what the under-store has at the names of the operation.
func (c *change) adoptAll() error {
	if !c.volume.GetWriteBack() {
		return nil
	}
	for _, at := range Names(c.op) {
		if c.settledSince(string(at.GetPath()), c.op.GetBelow().GetSeen()) {
			return errOutdated
		}
	}
	for _, a := range c.op.GetBelow().GetNames() {
		if err := c.adopt(a); err != nil {
			return err
		}
	}
	return nil
}

// settledSince reports whether the under-store has taken over a name on the way to p from the tree
// since the counter was at seen.
func (c *change) settledSince(p string, seen uint64) bool {
	for ; p != "" && !c.At(c.op.GetVolume(), p).Exists(); p, _ = ufs.Split(p) {
		if max(c.volume.GetForgotten(), c.key(p).GetSettled(), c.key(p+"/").GetSettled()) > seen {
			return true
		}
	}
	return false
}

func (c *change) adopt(a *api.TreeAdopt) error {
	object := a.GetObject()
	at, err := c.place(&api.TreeName{Path: object.GetPath()})
	k := c.key(KeyName(at.path, Inode{TreeInode: &api.TreeInode{Mode: a.GetType()}}))
	switch {
	case errors.Is(err, errs.Invalid):
		return err
	case err != nil || at.there.Exists() || k.IsPending() && !a.GetImplied():
		return nil //nolint:nilerr // the tree knows better
	case a.GetImplied():
		c.imply(at, k)
		return nil
	}
	mtime, ctime := at.dir.GetMtimeNs(), at.dir.GetCtimeNs()
	n := c.newInode(at, a.GetType())
	at.dir.MtimeNs, at.dir.CtimeNs = mtime, ctime
	c.saveInode(at.dir)
	if n.Unset, n.Target = uint32(unsetAll), a.GetTarget(); n.IsDir() {
		c.disown(at.dir)
	} else if n.Type() == syscall.S_IFREG {
		c.readFromObject(n, object)
	}
	if err := c.saveWith(n, a.GetAttr()); err != nil {
		return err
	}
	n.Plain, n.Opaque, n.ByTarget = !a.GetIndexed(), a.GetOpaque(), a.GetByTarget()
	n.CtimeNs, n.Untimed = n.GetMtimeNs(), c.op.GetWriter() != 0
	c.saveInode(n)
	k.Tag, k.Size, k.Stored, k.Evicted = object.GetTag(), object.GetSize(), c.StateOf(n), false
	c.settle(k, n)
	return nil
}

// imply makes a directory that needs no upload of its own, unless it inherits an ACL, its delete has
// to be taken back, or it becomes empty; see noteLeft.
func (c *change) imply(at place, k *Key) {
	n := c.newInode(at, syscall.S_IFDIR)
	c.check(c.saveWith(n, at.dir.inherited(syscall.S_IFDIR, nil)))
	n.Own, n.Plain = true, !n.HasACL()
	if c.saveInode(n); k.IsPending() || n.HasACL() {
		c.touchKey(k, n, &api.TreeBacklog{Closed: true})
		return
	}
	k.Stored, k.Evicted = nil, false
	c.settle(k, n)
}

// disown notes that the under-store may have names below a directory that the tree lacks.
func (c *change) disown(dir Inode) {
	for ; dir.Exists(); dir, _ = c.Inode(dir.GetParent()) {
		if dir.GetOwn() {
			dir.Own = false
			c.saveInode(dir)
		}
	}
}

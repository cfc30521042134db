package pathfs

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// oldName returns a name in a directory that can be changed.
func (w *Through) oldName(dir uint64, name string) (target, gofuse.Status) {
	n := w.table.get(dir)
	if n == nil || n.removed.Load() {
		return target{}, kernel.Retry
	}
	if v, _ := w.table.state(n); !v.Writable {
		return target{}, w.readOnly(n)
	}
	return target{n, name}, gofuse.OK
}

// newName is oldName for one that is to be made.
func (w *Through) newName(dir uint64, name string) (target, gofuse.Status) {
	if len(name) > kernel.MaxNewName {
		return target{}, gofuse.Status(syscall.ENAMETOOLONG)
	}
	return w.oldName(dir, name)
}

// firstAttr returns the attributes of what a user makes in a directory. In a bucket, most things get none.
func (w *Through) firstAttr(dir *node, user gofuse.Owner, mode fileattr.NewMode) client.AttrChange {
	v, _ := w.table.state(dir)
	if !v.Attr.IsKept() {
		if v.Strict || mode.Kind() == fileattr.TypeLink || attr.IsUsual(mode.Masked(), mode.Kind() == fileattr.TypeDir) {
			return client.AttrChange{}
		}
		return mode.Attr(user)
	}
	if v.Attr.Mode&syscall.S_ISGID != 0 {
		if user.Gid = v.Attr.GID; mode.Kind() == fileattr.TypeDir {
			mode.Mode |= syscall.S_ISGID
		}
	}
	if mode.Kind() == fileattr.TypeLink {
		return client.AttrChange{UID: &user.Uid, GID: &user.Gid}
	}
	return mode.Attr(user).Inherit(v.Attr.DefaultACL, mode.Kind() == fileattr.TypeDir)
}

// vacate ends what a name stood for until now. Its directory shows the time of that
// without a question to a master.
func (w *Through) vacate(at target) {
	p := at.path()
	w.removeNodes(p)
	w.dentries.absences.take(p)
	w.touch(at.node)
}

// gone notes that a name was removed.
func (w *Through) gone(at target) {
	w.vacate(at)
	w.invalidate(at.path())
	w.Entries.PutAbsent(at.path(), time.Now(), time.Time{})
}

// made answers with the node of a new directory or symbolic link.
func (w *Through) made(at target, e *client.Entry, out *gofuse.EntryOut) {
	w.vacate(at)
	w.learn(e)
	n, v, _ := w.table.refer(e, time.Now())
	w.fillEntry(out, n, v, 0)
}

// Mkdir implements dispatch.Changer.
func (w *Through) Mkdir(_ <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	lock := w.lockPath(pathlock.Change, at)
	defer lock.Unlock()
	err := w.Entries.Creating(lock.Path, func() error {
		e, err := w.changer.Mkdir(w.Req.Life, lock.Path, client.MkdirOptions{Attr: w.firstAttr(at.node, in.Owner, fileattr.NewMode{Mode: fileattr.TypeDir | in.Mode, Umask: in.Umask})})
		if err == nil {
			w.made(at, e, out)
		}
		return err
	})
	if err != nil {
		return w.refused("mkdir", lock.Path, err)
	}
	return gofuse.OK
}

// Symlink implements dispatch.Changer.
func (w *Through) Symlink(_ <-chan struct{}, in *gofuse.InHeader, to, name string, out *gofuse.EntryOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	lock := w.lockPath(pathlock.Change, at)
	defer lock.Unlock()
	first := w.firstAttr(at.node, in.Owner, fileattr.NewMode{Mode: fileattr.TypeLink})
	first.Origin = w.Links.Origin(in.Pid, to)
	e, err := w.changer.Symlink(w.Req.Life, lock.Path, to, first)
	if err != nil {
		return w.refused("symlink", lock.Path, err)
	}
	w.made(at, e, out)
	return gofuse.OK
}

// Tmpfile is refused, so programs make a name and remove it.
func (*Through) Tmpfile(<-chan struct{}, *gofuse.CreateIn, *gofuse.CreateOut) gofuse.Status {
	return gofuse.ENOTSUP
}

// Link answers as all file systems without hard links do. Programs then rename or copy.
func (w *Through) Link(_ <-chan struct{}, in *gofuse.LinkIn, name string, _ *gofuse.EntryOut) gofuse.Status {
	if w.trees != nil && w.trees.Has(in.Oldnodeid) {
		return gofuse.EXDEV
	}
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	return w.unsupported("link", at.path(), "the mount has no hard links", gofuse.EPERM)
}

// awaitRelease lets the draft of a file that was just closed end, so that nothing is
// kept for its sake.
func (w *Through) awaitRelease(at target) {
	if d := w.table.draftAt(at.path(), false); d != nil {
		d.awaitRelease()
	}
}

// Unlink implements dispatch.Changer.
func (w *Through) Unlink(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	at, status := w.oldName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	w.awaitRelease(at)
	lock := w.lockPath(pathlock.Move, at)
	defer lock.Unlock()
	if err := w.confirmLocksAt(lock.Path); err != nil {
		return w.refused("unlink", lock.Path, err)
	}
	d := w.table.draftAt(lock.Path, false)
	onlyHere := d != nil && d.writer.Entry() == nil
	err := w.unlinkKeepingOpen(lock.Path, func() error {
		if onlyHere {
			return nil
		}
		err := w.changer.Remove(w.Req.Life, lock.Path, client.RemoveOptions{Cached: true})
		if d != nil && errs.KindOf(err) == errs.NotFound {
			return nil
		}
		return err
	})
	if err != nil {
		return w.refused("unlink", lock.Path, err)
	}
	w.gone(at)
	return gofuse.OK
}

// Rmdir implements dispatch.Changer.
func (w *Through) Rmdir(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	at, status := w.oldName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	lock := w.lockPath(pathlock.Move, at)
	defer lock.Unlock()
	if len(w.drafts.below(lock.Path)) > 0 {
		return gofuse.Status(syscall.ENOTEMPTY)
	}
	if err := w.changer.Remove(w.Req.Life, lock.Path, client.RemoveOptions{Dir: true}); err != nil {
		return w.refused("rmdir", lock.Path, err)
	}
	w.gone(at)
	return gofuse.OK
}

// removeNodes takes the name from the nodes of a path and from their locks: what comes there
// next is another file.
func (w *Through) removeNodes(p string) {
	removal := max(w.removals.Add(1), 1)
	for _, n := range w.table.nodesAt(p) {
		n.removal.Store(removal)
	}
	w.Locks.Rekey(locktable.Key{Path: p}, locktable.Key{Path: p, Removal: removal})
	w.removeNumbered(p)
}

// removeNumbered is table.remove, with which the nodes keep their numbers. The next file at p may have
// the same bytes, and so the same derived number, as one that is still open. It gets another: programs
// compare the two to learn that their lock file was removed.
func (w *Through) removeNumbered(p string) {
	for _, n := range w.table.nodesAt(p) {
		v, idle := w.table.state(n)
		w.table.setNumber(n, w.Numbers.Of(v.ino))
		if d := v.draft; d != nil && d.writer.Entry() != nil {
			d.writer.Unrecord()
			v.ino = fileattr.DerivedNumber(d.writer.Entry())
		}
		if !idle {
			w.Numbers.Set(v.ino, fileattr.NewNumber())
		}
	}
	w.table.remove(p)
}

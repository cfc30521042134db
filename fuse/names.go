package fuse

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// maxNewName is the longest name that can be made, in bytes, as statfs(2) says.
const maxNewName = 255

// oldName returns a name in a directory that can be changed.
func (w *writable) oldName(dir uint64, name string) (target, gofuse.Status) {
	n := w.table.get(dir)
	if n == nil || n.removed.Load() {
		return target{}, again
	}
	if v, _ := w.table.state(n); !v.writable {
		return target{}, gofuse.EROFS
	}
	return target{n, name}, gofuse.OK
}

// newName is oldName for one that is to be made.
func (w *writable) newName(dir uint64, name string) (target, gofuse.Status) {
	if len(name) > maxNewName {
		return target{}, gofuse.Status(syscall.ENAMETOOLONG)
	}
	return w.oldName(dir, name)
}

// firstAttr returns the attributes of what a user makes in a directory; none if the
// under-store keeps none.
func (w *writable) firstAttr(dir *node, user gofuse.Owner, mode newMode) client.AttrChange {
	v, _ := w.table.state(dir)
	if !v.attr.IsKept() {
		return client.AttrChange{}
	}
	if v.attr.Mode&syscall.S_ISGID != 0 {
		if user.Gid = v.attr.GID; mode.kind() == typeDir {
			mode.mode |= syscall.S_ISGID
		}
	}
	if mode.kind() == typeLink {
		return client.AttrChange{UID: &user.Uid, GID: &user.Gid}
	}
	return mode.attr(user).Inherit(v.attr.DefaultACL, mode.kind() == typeDir)
}

// vacate ends what a name stood for until now. Its directory shows the time of that
// without a question to a master.
func (w *writable) vacate(at target) {
	p := at.path()
	w.removeNodes(p)
	w.dentries.absences.take(p)
	w.touch(at.node)
}

// gone notes that a name was removed.
func (w *writable) gone(at target) {
	w.vacate(at)
	w.invalidate(at.path())
	w.entries.PutAbsent(at.path(), time.Now(), time.Time{})
}

// made answers with the node of a new directory or symbolic link.
func (w *writable) made(at target, e *client.Entry, out *gofuse.EntryOut) {
	w.vacate(at)
	w.learn(e)
	n, v, _ := w.table.refer(e, time.Now())
	w.fillEntry(out, n, v, 0)
}

func (w *writable) Mkdir(_ <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	lock := w.lockPath(pathlock.Change, at)
	defer lock.Unlock()
	err := w.entries.Creating(lock.Path, func() error {
		e, err := w.changer.Mkdir(w.req.life, lock.Path, client.MkdirOptions{Attr: w.firstAttr(at.node, in.Owner, newMode{typeDir | in.Mode, in.Umask})})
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

func (w *writable) Symlink(_ <-chan struct{}, in *gofuse.InHeader, to, name string, out *gofuse.EntryOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	lock := w.lockPath(pathlock.Change, at)
	defer lock.Unlock()
	first := w.firstAttr(at.node, in.Owner, newMode{mode: typeLink})
	first.Origin = w.links.origin(in.Pid, to)
	e, err := w.changer.Symlink(w.req.life, lock.Path, to, first)
	if err != nil {
		return w.refused("symlink", lock.Path, err)
	}
	w.made(at, e, out)
	return gofuse.OK
}

// Link answers as all file systems without hard links do. Programs then rename or copy.
func (w *writable) Link(_ <-chan struct{}, in *gofuse.LinkIn, name string, _ *gofuse.EntryOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	return w.unsupported("link", at.path(), "the mount has no hard links", gofuse.EPERM)
}

// awaitRelease lets the draft of a file that was just closed end, so that nothing is
// kept for its sake.
func (w *writable) awaitRelease(at target) {
	if d := w.table.draftAt(at.path(), false); d != nil {
		d.awaitRelease()
	}
}

func (w *writable) Unlink(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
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
		err := w.changer.Remove(w.req.life, lock.Path, client.RemoveOptions{Cached: true})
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

func (w *writable) Rmdir(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	at, status := w.oldName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	lock := w.lockPath(pathlock.Move, at)
	defer lock.Unlock()
	if len(w.drafts.below(lock.Path)) > 0 {
		return gofuse.Status(syscall.ENOTEMPTY)
	}
	if err := w.changer.Remove(w.req.life, lock.Path, client.RemoveOptions{Dir: true}); err != nil {
		return w.refused("rmdir", lock.Path, err)
	}
	w.gone(at)
	return gofuse.OK
}

package treefs

import (
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
)

// Changes of names in a tree. Each is one operation of the leader.

// did enters a change of e, which may be nil, and of its names in some directories.
func (t *FS) did(e *client.Entry, dirs ...*node) {
	t.changed.Store(new(time.Now()))
	if e == nil {
		return
	}
	for _, dir := range dirs {
		dir.touch(e)
	}
	if n := t.nodes.of(e.Inode().Number); n != nil {
		n.hear(e)
	}
}

// Moved enters that this mount has renamed e, which may be nil.
func (t *FS) Moved(e *client.Entry) {
	if e == nil {
		return
	}
	if n := t.nodes.of(e.Inode().Number); n != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		if e.Dir {
			t.moves.add(t.moves.follow(n.name, n.nameSince), e.Path)
		}
		n.name, n.nameSince = e.Path, time.Now()
		t.nodes.record(n)
	}
}

func (t *FS) make(dir *node, name string, by *gofuse.Caller, mode fileattr.NewMode, n client.NewInode) (*client.Entry, error) {
	if err := t.checkName(by.Pid, dir, name); err != nil {
		return nil, err
	}
	n.Type, n.Attr = mode.Kind(), mode.Attr(by.Owner)
	n.Attr.Origin = t.Links.Origin(by.Pid, n.Target)
	e, err := t.Changing(by.Pid).Make(t.Req.Life, dir.child(name), n)
	t.did(e, dir)
	return e, err
}

func (t *FS) made(op string, dir *node, e *client.Entry, err error, out *gofuse.EntryOut) gofuse.Status {
	if err == nil {
		t.reply(out, e)
	}
	return t.status(op, dir, err)
}

// Mknod implements dispatch.Changer.
func (t *FS) Mknod(_ <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	e, err := t.make(dir, name, &in.Caller, fileattr.NewMode{Mode: in.Mode, Umask: in.Umask}, client.NewInode{Device: in.Rdev})
	return t.made("mknod", dir, e, err, out)
}

// Mkdir implements dispatch.Changer.
func (t *FS) Mkdir(_ <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	e, err := t.make(dir, name, &in.Caller, fileattr.NewMode{Mode: fileattr.TypeDir | in.Mode, Umask: in.Umask}, client.NewInode{})
	return t.made("mkdir", dir, e, err, out)
}

// Symlink implements dispatch.Changer.
func (t *FS) Symlink(_ <-chan struct{}, in *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	e, err := t.make(dir, name, &in.Caller, fileattr.NewMode{Mode: fileattr.TypeLink | 0o777}, client.NewInode{Target: target})
	return t.made("symlink", dir, e, err, out)
}

// Link implements dispatch.Changer.
func (t *FS) Link(_ <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir, old := t.nodes.get(in.NodeId), t.nodes.get(in.Oldnodeid)
	switch {
	case old == nil:
		return gofuse.EXDEV
	case t.checkName(in.Pid, dir, name) != nil:
		return kernel.Retry
	}
	e, err := t.Changing(in.Pid).Link(t.Req.Life, old.inode, dir.child(name))
	t.did(e, dir)
	return t.made("link", dir, e, err, out)
}

// Unlink implements dispatch.Changer.
func (t *FS) Unlink(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	return t.unlink("unlink", in.Pid, dir, name, false)
}

// Rmdir implements dispatch.Changer.
func (t *FS) Rmdir(_ <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	return t.unlink("rmdir", in.Pid, dir, name, true)
}

func (t *FS) unlink(op string, pid uint32, dir *node, name string, isDir bool) gofuse.Status {
	if t.checkName(pid, dir, name) != nil {
		return kernel.Retry
	}
	e, err := t.Changing(pid).Unlink(t.Req.Life, dir.child(name), isDir)
	if t.did(e, dir); e != nil && isDir {
		t.removedDir(t.nodes.of(e.Inode().Number))
	}
	return t.status(op, dir, err)
}

// Rename implements dispatch.Changer.
func (t *FS) Rename(_ <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	from, to := t.nodes.get(in.NodeId), t.nodes.get(in.Newdir)
	mode, known := kernel.RenameMode(in.Flags)
	switch {
	case !known:
		return gofuse.EINVAL
	case t.checkName(in.Pid, to, newName) != nil, t.checkName(in.Pid, from, oldName) != nil:
		return kernel.Retry
	}
	if status := t.CommitRenamed(from.child(oldName), to.child(newName), mode); status != gofuse.OK {
		return status
	}
	e, err := t.Changing(in.Pid).Rename(t.Req.Life, from.child(oldName), to.child(newName), mode)
	if t.did(e, from, to); e != nil && e.Dir && mode == client.RenameReplace {
		t.replacedDir(e)
	}
	if t.Moved(e); mode == client.RenameExchange { // with what may be a directory
		from.expire()
		to.expire()
	}
	return t.status("rename", from, err)
}

// replacedDir enters that the directory of e has taken the name of any that the kernel has just looked up there.
func (t *FS) replacedDir(e *client.Entry) {
	if n, ok := t.foundDirs.Peek(e.Path); ok && n.inode != e.Inode().Number && n.path() == e.Path {
		t.removedDir(n)
	}
}

// removedDir enters that the kernel knows a directory to have lost its name, so that requests about it come
// by descriptors. n may be nil.
func (t *FS) removedDir(n *node) {
	if n == nil {
		return
	}
	n.mu.Lock()
	n.named = time.Time{}
	n.mu.Unlock()
	n.expire()
	t.dropAttr(n)
}

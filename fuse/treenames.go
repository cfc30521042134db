package fuse

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
)

// Changes of names in a tree. Each is one operation of the leader.

// did enters a change of e, which may be nil, and of its names in some directories.
func (t *treeFS) did(e *client.Entry, dirs ...*treeNode) {
	t.changed.Store(new(time.Now()))
	if e == nil {
		return
	}
	for _, dir := range dirs {
		dir.touch(e)
	}
	if n := t.nodes.of(e.Inode().Number); n != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.learn(e)
	}
}

// moved enters that this mount has renamed e, which may be nil.
func (t *treeFS) moved(e *client.Entry) {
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
	}
}

// newMode is what a program asks for when it makes something. In a mount with ACLs the kernel has not
// applied the umask.
type newMode struct{ mode, umask uint32 }

func (m newMode) kind() uint32   { return m.mode & syscall.S_IFMT }
func (m newMode) masked() uint32 { return m.mode &^ m.umask }

func (m newMode) attr(by gofuse.Owner) client.AttrChange {
	return client.AttrChange{Mode: new(m.masked() & permissionBits), Umasked: m.mode & m.umask, UID: &by.Uid, GID: &by.Gid}
}

func (t *treeFS) make(dir *treeNode, name string, by *gofuse.Caller, mode newMode, n client.NewInode) (*client.Entry, error) {
	if err := t.checkDir(by.Pid, dir, name); err != nil {
		return nil, err
	}
	n.Type, n.Attr = mode.kind(), mode.attr(by.Owner)
	n.Attr.Origin = t.fs.links.origin(by.Pid, n.Target)
	e, err := t.changing(by.Pid).Make(t.fs.req.life, dir.child(name), n)
	t.did(e, dir)
	return e, err
}

func (t *treeFS) made(op string, dir *treeNode, e *client.Entry, err error, out *gofuse.EntryOut) gofuse.Status {
	if err == nil {
		t.stand(out, e, false)
	}
	return t.status(op, dir, err)
}

func (t *treeFS) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	if dir == nil {
		return t.fileSystem.Mknod(cancel, in, name, out)
	}
	e, err := t.make(dir, name, &in.Caller, newMode{in.Mode, in.Umask}, client.NewInode{Device: in.Rdev})
	return t.made("mknod", dir, e, err, out)
}

func (t *treeFS) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	if dir == nil {
		return t.fileSystem.Mkdir(cancel, in, name, out)
	}
	e, err := t.make(dir, name, &in.Caller, newMode{typeDir | in.Mode, in.Umask}, client.NewInode{})
	return t.made("mkdir", dir, e, err, out)
}

func (t *treeFS) Symlink(cancel <-chan struct{}, in *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	if dir == nil {
		return t.fileSystem.Symlink(cancel, in, target, name, out)
	}
	e, err := t.make(dir, name, &in.Caller, newMode{mode: typeLink | 0o777}, client.NewInode{Target: target})
	return t.made("symlink", dir, e, err, out)
}

func (t *treeFS) Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir, old := t.nodes.get(in.NodeId), t.nodes.get(in.Oldnodeid)
	switch {
	case dir == nil && old == nil:
		return t.fileSystem.Link(cancel, in, name, out)
	case dir == nil || old == nil:
		return gofuse.EXDEV
	case t.checkDir(in.Pid, dir, name) != nil:
		return again
	}
	e, err := t.changing(in.Pid).Link(t.fs.req.life, old.inode, dir.child(name))
	t.did(e, dir)
	return t.made("link", dir, e, err, out)
}

func (t *treeFS) Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if dir := t.nodes.get(in.NodeId); dir != nil {
		return t.unlink("unlink", in.Pid, dir, name, false)
	}
	return t.fileSystem.Unlink(cancel, in, name)
}

func (t *treeFS) Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if dir := t.nodes.get(in.NodeId); dir != nil {
		return t.unlink("rmdir", in.Pid, dir, name, true)
	}
	return t.fileSystem.Rmdir(cancel, in, name)
}

func (t *treeFS) unlink(op string, pid uint32, dir *treeNode, name string, isDir bool) gofuse.Status {
	e, err := t.changing(pid).Unlink(t.fs.req.life, dir.child(name), isDir)
	t.did(e, dir)
	return t.status(op, dir, err)
}

func renameMode(flags uint32) (mode client.RenameMode, known bool) {
	mode, known = map[uint32]client.RenameMode{
		0: client.RenameReplace, unix.RENAME_NOREPLACE: client.RenameNoReplace, unix.RENAME_EXCHANGE: client.RenameExchange,
	}[flags]
	return mode, known
}

func (t *treeFS) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	from, to := t.nodes.get(in.NodeId), t.nodes.get(in.Newdir)
	mode, known := renameMode(in.Flags)
	switch {
	case from == nil && to == nil:
		return t.fileSystem.Rename(cancel, in, oldName, newName)
	case from == nil || to == nil:
		return gofuse.EXDEV
	case !known:
		return gofuse.EINVAL
	case t.checkDir(in.Pid, to, newName) != nil:
		return again
	}
	e, err := t.changing(in.Pid).Rename(t.fs.req.life, from.child(oldName), to.child(newName), mode)
	t.did(e, from, to)
	if t.moved(e); mode == client.RenameExchange { // with what may be a directory
		from.expire()
		to.expire()
	}
	return t.status("rename", from, err)
}

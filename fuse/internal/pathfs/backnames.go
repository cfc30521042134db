package pathfs

import (
	"slices"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/pathlock"
	"millrace/fuse/internal/shared"
	"millrace/internal/ufskind"
)

// Changes of names under write-back.

// add gives a name to what do returns.
func (b *Back) add(op string, dir *node, name string, do func(client.Name) (*client.Entry, error)) (*client.Entry, gofuse.Status) {
	at, status := b.w.newName(dir.id, name)
	if status != gofuse.OK {
		return nil, status
	}
	lock := b.w.lockPath(pathlock.Change, at)
	defer lock.Unlock()
	e, status := b.change(op, at, do)
	if status == gofuse.EINVAL && len(lock.Path) > ufskind.S3().MaxKey {
		status = gofuse.Status(syscall.ENAMETOOLONG)
	} else if status == gofuse.OK {
		e.Path = lock.Path // of a file's names, this one
		b.w.vacate(at)
		b.learn(lock.Path, e)
	}
	return e, status
}

func (b *Back) make(op string, dir *node, name string, by *gofuse.Caller, mode fileattr.NewMode, n client.NewInode) (*client.Entry, gofuse.Status) {
	trees := b.t.Changing(by.Pid)
	n.Type, n.Attr, n.Plain = mode.Kind(), mode.Attr(by.Owner), b.w.Look.IsPlain(mode.Masked(), by.Owner)
	n.Attr.Origin = b.w.Links.Origin(by.Pid, n.Target)
	return b.add(op, dir, name, func(at client.Name) (e *client.Entry, err error) {
		if n.Type != fileattr.TypeDir {
			return trees.Make(b.w.Req.Life, at, n)
		}
		err = b.w.Entries.Creating(at.Path, func() error {
			e, err = trees.Make(b.w.Req.Life, at, n)
			return err
		})
		return e, err
	})
}

// made answers with the node of a new name.
func (b *Back) made(out *gofuse.EntryOut, e *client.Entry, status gofuse.Status) gofuse.Status {
	switch {
	case status != gofuse.OK:
	case e.Dir:
		n, v, _ := b.w.table.refer(e, time.Now())
		b.w.fillEntry(out, n, v, 0)
	default:
		b.t.ReplyNew(out, e)
	}
	return status
}

// Create implements dispatch.Changer.
func (b *Back) Create(_ <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	dir := b.w.table.get(in.NodeId)
	create := func(open bool) (*client.Entry, gofuse.Status) {
		return b.make("create", dir, name, &in.Caller, fileattr.NewMode{Mode: fileattr.TypeFile | in.Mode, Umask: in.Umask}, client.NewInode{Open: open})
	}
	return b.t.CreateWith(in, dir.path(), name, out, create, func() (*client.Entry, error) {
		defer b.w.lockPath(pathlock.Change, target{dir, name}).Unlock()
		return b.w.adopt(target{dir, name}, "")
	})
}

// Mknod implements dispatch.Changer.
func (b *Back) Mknod(_ <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.w.table.get(in.NodeId)
	e, status := b.make("mknod", dir, name, &in.Caller, fileattr.NewMode{Mode: in.Mode, Umask: in.Umask}, client.NewInode{Device: in.Rdev})
	return b.made(out, e, status)
}

// Mkdir implements dispatch.Changer.
func (b *Back) Mkdir(_ <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.w.table.get(in.NodeId)
	e, status := b.make("mkdir", dir, name, &in.Caller, fileattr.NewMode{Mode: fileattr.TypeDir | in.Mode, Umask: in.Umask}, client.NewInode{})
	return b.made(out, e, status)
}

// Symlink implements dispatch.Changer.
func (b *Back) Symlink(_ <-chan struct{}, in *gofuse.InHeader, to, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.w.table.get(in.NodeId)
	e, status := b.make("symlink", dir, name, &in.Caller, fileattr.NewMode{Mode: fileattr.TypeLink | 0o777}, client.NewInode{Target: to})
	return b.made(out, e, status)
}

// Tmpfile implements dispatch.Changer.
func (b *Back) Tmpfile(_ <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status {
	dir, trees := b.w.table.get(in.NodeId), b.t.Changing(in.Pid)
	return b.t.TmpfileWith(in, dir.path(), out, func(name string, n client.NewInode) (*client.Entry, gofuse.Status) {
		defer b.w.lockPath(pathlock.Change, target{dir, name}).Unlock()
		return b.change("create", target{dir, name}, func(at client.Name) (*client.Entry, error) { return trees.Make(b.w.Req.Life, at, n) })
	})
}

// Link implements dispatch.Changer.
func (b *Back) Link(_ <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.w.table.get(in.NodeId)
	var mount, inode uint64
	switch object := b.node(in.Oldnodeid); {
	case b.t.Has(in.Oldnodeid):
		mount, inode = b.t.InodeOf(in.Oldnodeid)
	case object == nil:
		return gofuse.EXDEV
	default:
		e, status := b.adopt("link", object, in.Pid)
		if status != gofuse.OK {
			return status
		}
		mount, inode = e.MountID, e.Inode().Number
		defer b.w.dropPathName(object)
	}
	trees := b.t.Changing(in.Pid)
	e, status := b.add("link", dir, name, func(at client.Name) (*client.Entry, error) {
		if at.Mount != mount {
			return nil, errOtherStore
		}
		return trees.Link(b.w.Req.Life, inode, at)
	})
	return b.made(out, e, status)
}

// inTree returns a name whose changes go to a tree, and false for others.
func (b *Back) inTree(dir uint64, name string) (at target, ok bool) {
	at = target{b.node(dir), name}
	return at, at.node != nil && b.w.table.draftAt(at.path(), false) == nil && len(b.w.drafts.below(at.path())) == 0
}

// Unlink implements dispatch.Changer.
func (b *Back) Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if at, ok := b.inTree(in.NodeId, name); ok {
		return b.unlink("unlink", in.Pid, at, false)
	}
	return b.w.Unlink(cancel, in, name)
}

// Rmdir implements dispatch.Changer.
func (b *Back) Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if at, ok := b.inTree(in.NodeId, name); ok {
		return b.unlink("rmdir", in.Pid, at, true)
	}
	return b.w.Rmdir(cancel, in, name)
}

func (b *Back) unlink(op string, pid uint32, at target, dir bool) gofuse.Status {
	trees := b.t.Changing(pid)
	defer b.w.lockPath(pathlock.Move, at).Unlock()
	asked := time.Now()
	_, status := b.change(op, at, func(name client.Name) (e *client.Entry, err error) {
		err = b.w.unlinkKeepingOpen(name.Path, func() error {
			e, err = trees.Unlink(b.w.Req.Life, name, dir)
			return err
		})
		return e, err
	})
	if status == gofuse.OK {
		b.w.vacate(at)
		b.w.Entries.LearnAbsent(at.path(), asked)
	}
	return status
}

// Rename implements dispatch.Changer.
func (b *Back) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	from, fromTree := b.inTree(in.NodeId, oldName)
	to, toTree := b.inTree(in.Newdir, newName)
	mode, known := kernel.RenameMode(in.Flags)
	switch {
	case !fromTree || !toTree || !known:
		return b.w.Rename(cancel, in, oldName, newName)
	case len(newName) > kernel.MaxNewName:
		return gofuse.Status(syscall.ENAMETOOLONG)
	}
	if status := b.t.CommitRenamed(client.Name{Path: from.path()}, client.Name{Path: to.path()}, mode); status != gofuse.OK {
		return status
	}
	trees := b.t.Changing(in.Pid)
	lock := b.w.lockPaths(pathlock.Move, from, to)
	defer lock.Unlock()
	op := "rename"
	if b.w.table.hasDir(lock.Path) {
		op = "rename directory"
	}
	e, status := b.change(op, from, func(name client.Name) (*client.Entry, error) { return b.rename(trees, name, to, mode) })
	switch {
	case status != gofuse.OK:
		b.w.invalidate(lock.Second)
	case mode == client.RenameExchange:
		b.exchanged(from, to)
	default:
		b.renamed(from, to, e)
	}
	return status
}

func (b *Back) rename(trees *client.Trees, from client.Name, to target, mode client.RenameMode) (e *client.Entry, _ error) {
	name, err := b.w.nameOf(to)
	rename := func() error {
		e, err = trees.Rename(b.w.Req.Life, from, name, mode)
		return err
	}
	switch {
	case err != nil:
	case name.Mount != from.Mount:
		err = errOtherStore
	case mode == client.RenameReplace:
		err = b.w.unlinkKeepingOpen(name.Path, rename)
	default:
		err = rename()
	}
	return e, err
}

// renamed has the nodes and the name cache follow a rename. e may be nil.
func (b *Back) renamed(from, to target, e *client.Entry) {
	b.w.vacate(to)
	moved := b.move(from.path(), to.path())
	b.w.vacate(from)
	if e == nil || e.Dir || e.Inode().Links > 1 { // two names of one file both stay
		b.w.Entries.Invalidate(nil, []string{from.path(), to.path()})
	} else {
		b.w.Entries.LearnAbsent(from.path(), e.Asked)
		b.learn(to.path(), e)
	}
	if nodes := b.w.table.nodesAt(to.path()); e != nil && len(nodes) > 0 {
		b.w.entered(nodes[0], e)
		b.w.dropPathName(nodes[0])
	}
	b.t.Moved(e)
	b.w.carryReaders(moved...)
}

// exchanged is renamed for two names that were swapped. One waits at a path that is locked too.
func (b *Back) exchanged(one, other target) {
	aside := shared.Join(one.path(), "\x00")
	b.move(one.path(), aside)
	moved := b.move(other.path(), one.path())
	moved = append(moved, b.move(aside, other.path())...)
	b.w.Entries.Invalidate(nil, []string{one.path(), other.path()})
	b.w.touch(one.node)
	b.w.touch(other.node)
	b.w.carryReaders(moved...)
}

// move gives the nodes at and below a path another one, and returns the new paths.
func (b *Back) move(from, to string) []string {
	paths := []string{from}
	if b.w.table.hasDir(from) {
		paths = slices.Concat(paths, b.w.table.pathsBelow(from))
		b.w.dentries.absences.move(from, to)
		b.t.MovedDir(from, to)
	}
	for i, old := range paths {
		paths[i] = to + old[len(from):]
		b.w.removeNodes(paths[i])
		b.w.moveNodes(old, paths[i])
	}
	return paths
}

package fuse

import (
	"slices"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/ufskind"
)

// Changes of names under write-back.

// add gives a name to what do returns.
func (b *backFS) add(op string, dir *node, name string, do func(client.Name) (*client.Entry, error)) (*client.Entry, gofuse.Status) {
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

func (b *backFS) make(op string, dir *node, name string, by *gofuse.Caller, mode newMode, n client.NewInode) (*client.Entry, gofuse.Status) {
	trees := b.t.changing(by.Pid)
	n.Type, n.Attr, n.Plain = mode.kind(), mode.attr(by.Owner), b.w.look.isPlain(mode.masked(), by.Owner)
	n.Attr.Origin = b.w.links.origin(by.Pid, n.Target)
	return b.add(op, dir, name, func(at client.Name) (e *client.Entry, err error) {
		if n.Type != typeDir {
			return trees.Make(b.w.req.life, at, n)
		}
		err = b.w.entries.Creating(at.Path, func() error {
			e, err = trees.Make(b.w.req.life, at, n)
			return err
		})
		return e, err
	})
}

// made answers with the node of a new name.
func (b *backFS) made(out *gofuse.EntryOut, e *client.Entry, status gofuse.Status) gofuse.Status {
	switch {
	case status != gofuse.OK:
	case e.Dir:
		n, v, _ := b.w.table.refer(e, time.Now())
		b.w.fillEntry(out, n, v, 0)
	default:
		b.t.stand(out, e, false)
	}
	return status
}

func (b *backFS) Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	dir := b.node(in.NodeId)
	if dir == nil {
		return b.fileSystem.Create(cancel, in, name, out)
	}
	create := func(open bool) (*client.Entry, gofuse.Status) {
		return b.make("create", dir, name, &in.Caller, newMode{typeFile | in.Mode, in.Umask}, client.NewInode{Open: open})
	}
	return b.t.create(in, name, out, create, func() (*client.Entry, error) {
		defer b.w.lockPath(pathlock.Change, target{dir, name}).Unlock()
		return b.t.adopt(target{dir, name}, "")
	})
}

func (b *backFS) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.node(in.NodeId)
	if dir == nil {
		return b.fileSystem.Mknod(cancel, in, name, out)
	}
	e, status := b.make("mknod", dir, name, &in.Caller, newMode{in.Mode, in.Umask}, client.NewInode{Device: in.Rdev})
	return b.made(out, e, status)
}

func (b *backFS) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.node(in.NodeId)
	if dir == nil {
		return b.fileSystem.Mkdir(cancel, in, name, out)
	}
	e, status := b.make("mkdir", dir, name, &in.Caller, newMode{typeDir | in.Mode, in.Umask}, client.NewInode{})
	return b.made(out, e, status)
}

func (b *backFS) Symlink(cancel <-chan struct{}, in *gofuse.InHeader, to, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.node(in.NodeId)
	if dir == nil {
		return b.fileSystem.Symlink(cancel, in, to, name, out)
	}
	e, status := b.make("symlink", dir, name, &in.Caller, newMode{mode: typeLink | 0o777}, client.NewInode{Target: to})
	return b.made(out, e, status)
}

func (b *backFS) Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := b.node(in.NodeId)
	if dir == nil {
		return b.fileSystem.Link(cancel, in, name, out)
	}
	var mount, inode uint64
	file, object := b.t.nodes.get(in.Oldnodeid), b.node(in.Oldnodeid)
	switch {
	case file != nil:
		mount, inode = file.mount, file.inode
	case object == nil:
		return gofuse.EXDEV
	default:
		e, status := b.adopt("link", object, in.Pid)
		if status != gofuse.OK {
			return status
		}
		mount, inode = e.MountID, e.Inode().Number
		defer b.t.dropPathName(object)
	}
	trees := b.t.changing(in.Pid)
	e, status := b.add("link", dir, name, func(at client.Name) (*client.Entry, error) {
		if at.Mount != mount {
			return nil, errOtherStore
		}
		return trees.Link(b.w.req.life, inode, at)
	})
	return b.made(out, e, status)
}

// inTree returns a name whose changes go to a tree, and false for others.
func (b *backFS) inTree(dir uint64, name string) (at target, ok bool) {
	at = target{b.node(dir), name}
	return at, at.node != nil && b.w.table.draftAt(at.path(), false) == nil && len(b.w.drafts.below(at.path())) == 0
}

func (b *backFS) Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if at, ok := b.inTree(in.NodeId, name); ok {
		return b.unlink("unlink", in.Pid, at, false)
	}
	return b.fileSystem.Unlink(cancel, in, name)
}

func (b *backFS) Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	if at, ok := b.inTree(in.NodeId, name); ok {
		return b.unlink("rmdir", in.Pid, at, true)
	}
	return b.fileSystem.Rmdir(cancel, in, name)
}

func (b *backFS) unlink(op string, pid uint32, at target, dir bool) gofuse.Status {
	trees := b.t.changing(pid)
	defer b.w.lockPath(pathlock.Move, at).Unlock()
	asked := time.Now()
	_, status := b.change(op, at, func(name client.Name) (e *client.Entry, err error) {
		err = b.w.unlinkKeepingOpen(name.Path, func() error {
			e, err = trees.Unlink(b.w.req.life, name, dir)
			return err
		})
		return e, err
	})
	if status == gofuse.OK {
		b.w.vacate(at)
		b.w.entries.LearnAbsent(at.path(), asked)
	}
	return status
}

func (b *backFS) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	from, fromTree := b.inTree(in.NodeId, oldName)
	to, toTree := b.inTree(in.Newdir, newName)
	mode, known := renameMode(in.Flags)
	switch {
	case !fromTree || !toTree || !known:
		return b.fileSystem.Rename(cancel, in, oldName, newName)
	case len(newName) > maxNewName:
		return gofuse.Status(syscall.ENAMETOOLONG)
	}
	trees := b.t.changing(in.Pid)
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

func (b *backFS) rename(trees *client.Trees, from client.Name, to target, mode client.RenameMode) (e *client.Entry, _ error) {
	name, err := b.t.nameOf(to)
	rename := func() error {
		e, err = trees.Rename(b.w.req.life, from, name, mode)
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
func (b *backFS) renamed(from, to target, e *client.Entry) {
	b.w.vacate(to)
	moved := b.move(from.path(), to.path())
	b.w.vacate(from)
	if e == nil || e.Dir || e.Inode().Links > 1 { // two names of one file both stay
		b.w.entries.Invalidate(nil, []string{from.path(), to.path()})
	} else {
		b.w.entries.LearnAbsent(from.path(), e.Asked)
		b.learn(to.path(), e)
	}
	if nodes := b.w.table.nodesAt(to.path()); e != nil && len(nodes) > 0 {
		b.t.entered(nodes[0], e)
		b.t.dropPathName(nodes[0])
	}
	b.t.moved(e)
	b.t.carryReaders(moved...)
}

// exchanged is renamed for two names that were swapped. One waits at a path that is locked too.
func (b *backFS) exchanged(one, other target) {
	aside := join(one.path(), "\x00")
	b.move(one.path(), aside)
	moved := b.move(other.path(), one.path())
	moved = append(moved, b.move(aside, other.path())...)
	b.w.entries.Invalidate(nil, []string{one.path(), other.path()})
	b.w.touch(one.node)
	b.w.touch(other.node)
	b.t.carryReaders(moved...)
}

// move gives the nodes at and below a path another one, and returns the new paths.
func (b *backFS) move(from, to string) []string {
	paths := []string{from}
	if b.w.table.hasDir(from) {
		paths = slices.Concat(paths, b.w.table.pathsBelow(from))
		b.w.dentries.absences.move(from, to)
		b.t.moves.add(from, to)
	}
	for i, old := range paths {
		paths[i] = to + old[len(from):]
		b.w.removeNodes(paths[i])
		b.w.moveNodes(old, paths[i])
	}
	return paths
}

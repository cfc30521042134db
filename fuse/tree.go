package fuse

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
	"millrace/internal/errs"
)

const (
	// treeTimeout is for how long the kernel caches the names and attributes of a tree.
	treeTimeout = time.Second
	// spaceTimeout bounds a statfs(2), which also tells a mount that lives from one that is dead.
	spaceTimeout = 500 * time.Millisecond
	maxCommitted = 8192
)

// treeFS answers the kernel's requests about native under-stores and about the files in the trees of
// those with write-back, and passes all others on.
//
// Changes are made with the context of the mount, not of the request, as in writable.
type treeFS struct {
	fileSystem // by paths

	fs       *fsys
	trees    *client.Trees
	nodes    *treeNodes
	sent     sentBack
	moves    moves
	answers  cachedAnswers
	expiring sync.Mutex
	// committed has the last commits by their inodes, for the opens that they have overtaken.
	committed *lru.Cache[uint64, *client.Entry]
	// changed is when a change by this mount was last done.
	changed atomic.Pointer[time.Time]
	spaces  sync.Map // the last client.Space, by mount ID
	// borrowed counts the open files whose requests come by path nodes; see backFS.borrow.
	borrowed atomic.Int64

	// writing is the life of the writers, which outlasts that of the mount by a moment.
	writing     context.Context //nolint:containedctx // as requests.life
	stopWriting context.CancelFunc
}

func newTreeFS(paths fileSystem, f *fsys, trees *client.Trees, root *client.Entry) *treeFS {
	t := &treeFS{fileSystem: paths, fs: f, trees: trees, nodes: newTreeNodes(root)}
	t.writing, t.stopWriting = context.WithCancel(context.WithoutCancel(f.req.life))
	t.changed.Store(new(time.Time))
	if t.nodes.root != nil {
		t.showPermissions(t.nodes.root, root)
	}
	f.dentries.recheckFiles = t.recheckFiles
	t.committed, _ = lru.New[uint64, *client.Entry](maxCommitted) // fails for a size below one only
	return t
}

// serves reports whether an entry that was found by its path gets a tree node: a native directory,
// or under write-back all but directories. t may be nil.
func (t *treeFS) serves(e *client.Entry) bool {
	return t != nil && e.Inode() != nil && e.Dir != e.WriteBack
}

// standRoot answers the lookup of a native directory. Its attributes may be old.
func (t *treeFS) standRoot(out *gofuse.EntryOut, e *client.Entry) {
	old := *e
	old.Asked = time.Time{}
	n := t.stand(out, &old, false)
	out.SetEntryTimeout(treeTimeout)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rename(e.Path, treeTimeout)
}

func (t *treeFS) pathOf(id uint64) string {
	if n := t.nodes.get(id); n != nil {
		return n.path()
	}
	return t.fs.table.pathOf(id)
}

// status translates the error of a call about a node.
func (t *treeFS) status(op string, n *treeNode, err error) gofuse.Status {
	if err == nil {
		return gofuse.OK
	}
	if errs.KindOf(err) == errs.Stale && op != "read" {
		if !n.back {
			t.fs.entries.Drop(n.path()) // the root of a tree is cached by its path, which may be bound anew
		}
		return again // it was removed by another host
	}
	return t.fs.faults.status(op, n.path(), err)
}

func (t *treeFS) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	if dir == nil {
		return t.fileSystem.Lookup(cancel, in, name, out)
	}
	if len(name) > maxNewName {
		return gofuse.Status(syscall.ENAMETOOLONG)
	}
	ctx := t.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	sent, toWrite := t.sent.wants(in.Pid, name)
	e, dirPath, err := t.trees.Lookup(ctx, dir.child(name))
	switch {
	case err != nil:
		return t.status("lookup", dir, err)
	case t.mayBeMisnamed(dir, dirPath) && (e != nil || t.mayExist(ctx, dir, name)) && t.sendBack(in.Pid, dir, name):
		return again
	case e == nil:
		return gofuse.ENOENT // which the kernel does not cache
	default:
		if n := t.stand(out, e, toWrite); sent {
			t.sent.found(in.Pid, name, n.id)
		}
		return gofuse.OK
	}
}

// stand answers with the node for an entry. The names of links are not cached: an OPEN could not
// tell which of them led to it.
func (t *treeFS) stand(out *gofuse.EntryOut, e *client.Entry, toWrite bool) *treeNode {
	named := t.answers.validity(e)
	if e.IsLink() || !e.Dir && e.Inode().Links > 1 {
		named = 0
	}
	n := t.nodes.refer(e, named, toWrite)
	out.NodeId, out.Generation = n.id, 1
	out.SetEntryTimeout(named)
	out.SetAttrTimeout(t.answers.give(n, e))
	t.fillAttr(&out.Attr, n, e)
	return n
}

func (t *treeFS) Forget(id, count uint64) {
	if n := t.nodes.get(id); n != nil {
		t.nodes.forget(n, count)
	} else {
		t.fileSystem.Forget(id, count)
	}
}

// GetAttr asks the leader. For a directory or an open file a recent answer does, since the kernel
// asks after each change in it. For an open file the last one does while there is no leader.
func (t *treeFS) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.GetAttr(cancel, in, out)
	}
	e := n.known()
	if e == nil || t.answers.validity(e) == 0 || !e.Dir && e.Asked.Before(*t.changed.Load()) {
		ctx := t.fs.req.context(cancel, in.Pid)
		defer ctx.end()
		switch fresh, err := t.trees.Stat(ctx, n.inode); {
		case err == nil && t.isGone(n, e, fresh) && t.sendBack(in.Pid, n, n.path()):
			return again
		case err == nil:
			e = fresh
		case e != nil && errs.KindOf(err) == errs.Stale && !t.mayBeMisnamed(n, ""): // an open pipe or directory
			t.fillAttr(&out.Attr, n, e)
			out.Nlink = 0
			return gofuse.OK
		case e == nil || e.Inode().Type != typeFile && n.id != rootID:
			return t.status("getattr", n, err)
		}
	}
	t.fillAttr(&out.Attr, n, e)
	out.SetTimeout(t.answers.give(n, e))
	return gofuse.OK
}

// fillAttr enters what the leader has said of a node, and shows the node.
func (t *treeFS) fillAttr(a *gofuse.Attr, n *treeNode, e *client.Entry) {
	v := n.show(e)
	inode := v.Inode()
	*a = gofuse.Attr{
		Ino: t.number(n), Size: uint64(v.Size), Blocks: uint64(v.bytes+statBlock-1) / statBlock, Blksize: ioSize,
		Mode: inode.Type | t.showPermissions(n, &v.Entry), Nlink: inode.Links, Rdev: inode.Device, Owner: t.fs.look.owner(v.Attr),
	}
	switch {
	case v.Dir:
		a.Blksize = 4096
	case v.IsLink():
		a.Mode, a.Size = typeLink|0o777, uint64(len(v.Attr.Link))
	}
	atime, mtime, ctime := orEpoch(v.atime), orEpoch(v.MTime), orEpoch(v.ctime)
	a.SetTimes(&atime, &mtime, &ctime)
}

// number returns the inode number that programs see. An object keeps its own when it enters the tree.
func (t *treeFS) number(n *treeNode) uint64 {
	if n.back {
		return t.fs.numbers.of(n.inode)
	}
	return n.inode
}

// orEpoch undoes that entries have the zero time for 1970-01-01.
func orEpoch(t time.Time) time.Time {
	if t.IsZero() {
		return time.Unix(0, 0)
	}
	return t
}

func (t *treeFS) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.Readlink(cancel, in)
	}
	if e := n.known(); e != nil && e.IsLink() {
		return t.fs.links.read(in.Pid, e.Attr), gofuse.OK
	}
	return nil, gofuse.EINVAL
}

// StatFs shows the under-store's use, and what its quota and the workers' disks leave. If the
// leader is slow, it shows the last answer.
func (t *treeFS) StatFs(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	status, n := t.fileSystem.StatFs(cancel, in, out), t.nodes.get(in.NodeId)
	if n == nil || n.back {
		return status
	}
	ctx, end := context.WithTimeout(t.fs.req.life, spaceTimeout)
	defer end()
	if s, err := t.trees.Space(ctx, n.mount); err == nil {
		t.spaces.Store(n.mount, s)
	}
	last, _ := t.spaces.Load(n.mount)
	s, _ := last.(client.Space)
	unit := int64(out.Frsize)
	out.Bfree, out.Bavail = uint64(s.FreeBytes/unit), uint64(s.FreeBytes/unit)
	out.Blocks = uint64(max((s.UsedBytes+s.FreeBytes+unit-1)/unit, 1))
	out.Files, out.Ffree = uint64(s.UsedInodes+s.FreeInodes), uint64(s.FreeInodes)
	return gofuse.OK
}

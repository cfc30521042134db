package treefs

import (
	"cmp"
	"path"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/locktable"
)

// What locks mean in a tree: what their holder sees, and that one who has lost them changes nothing.

func (o *openFile) LockKey() locktable.Key { return locktable.Key{Inode: o.node.inode} }

func (o *openFile) JoinLocks() (*locktable.File, error) {
	return o.fs.Locks.Join(o.LockKey(), true), nil
}

func (o *openFile) MoveToNewest() gofuse.Status {
	t, n, came := o.fs, o.node, time.Now()
	t.ExpireAnswers()
	e, err := t.Leader.Stat(t.Req.Life, n.inode)
	if err != nil {
		return t.failed("lock", n, err)
	} else if named := cmp.Or(t.nodes.of(n.inode), n); t.wasMovedOrRemoved(named, e, came) {
		t.dropName(named)
	}
	n.io.Lock()
	n.hear(e)
	status := t.catchUp(n, e, "lock")
	if n.hasOldSize() {
		t.dropAttr(n)
	}
	n.io.Unlock()
	t.awaitDropped(n)
	return status
}

// dropName has the kernel look the name of an open node up again. A program that removes its lock
// file has the next holder compare that name with the file which it has locked.
func (t *FS) dropName(n *node) {
	if n.back {
		t.DropFileName(n.path())
		return
	}
	dir, err := t.Client.Stat(t.Req.Life, path.Dir(n.path()), client.StatOptions{})
	if err != nil || dir.Inode() == nil {
		return
	}
	parent := t.nodes.of(dir.Inode().Number)
	if root := t.nodes.root; root != nil && root.inode == dir.Inode().Number {
		parent = root
	}
	if parent != nil {
		_ = t.Kernel.EntryNotify(parent.id, path.Base(n.path())) // fails if it has forgotten it already
	}
}

// Changing returns the trees as a thread may change them: not after it has lost a lock.
func (t *FS) Changing(pid uint32) *client.Trees {
	if session, _ := t.Locks.Fence(pid); session != 0 {
		return t.Leader.Fenced(session)
	}
	return t.Leader
}

// fence is Changing for bytes: it returns what Writer.Fence is to get. It looks at /proc, which may
// wait for a close, so the caller does not hold io.
func (t *FS) fence(pid uint32) (session uint64, _ error) {
	session, lost := t.Locks.Fence(pid)
	if lost {
		return 0, locktable.ErrLost
	}
	return session, nil
}

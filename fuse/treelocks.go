package fuse

import (
	"cmp"
	"path"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/locktable"
)

// What locks mean in a tree: what their holder sees, and that one who has lost them changes nothing.

func (t *treeFS) moveToNewest(o *openFile, flock bool) gofuse.Status {
	n := o.tree
	if n != nil || o.opening.inode.Load() != 0 {
		t.expireAnswers()
	}
	if n == nil {
		return t.fileSystem.moveToNewest(o, flock)
	}
	e, err := t.trees.Stat(t.fs.req.life, n.inode)
	if err != nil {
		return t.failed("lock", n, err)
	} else if named := cmp.Or(t.nodes.of(n.inode), n); t.wasMovedOrRemoved(named, e) {
		t.dropName(named)
	}
	var status gofuse.Status
	n.io.Lock()
	n.mu.Lock()
	n.learn(e)
	n.mu.Unlock()
	before := n.version
	if n.live || !flock {
		status = t.refresh(n, e, "lock")
	}
	moved := n.version != before
	if n.io.Unlock(); moved {
		t.fs.pass.dropPages(n.id)
	}
	return status
}

// dropName has the kernel look the name of an open node up again; see writable.mayBeMisnamed.
func (t *treeFS) dropName(n *treeNode) {
	if p := n.path(); n.back {
		if !t.fs.table.hasDir(p) { // whose names are never dropped
			t.fs.dentries.dropName(p)
		}
		return
	}
	dir, err := t.fs.client.Stat(t.fs.req.life, path.Dir(n.path()), client.StatOptions{})
	if err != nil || dir.Inode() == nil {
		return
	}
	parent := t.nodes.of(dir.Inode().Number)
	if root := t.nodes.root; root != nil && root.inode == dir.Inode().Number {
		parent = root
	}
	if parent != nil {
		_ = t.fs.pass.kernel.EntryNotify(parent.id, path.Base(n.path())) // fails if it has forgotten it already
	}
}

// changing returns the trees as a thread may change them: not after it has lost a lock.
func (t *treeFS) changing(pid uint32) *client.Trees {
	if session, _ := t.fs.locks.Fence(pid); session != 0 {
		return t.trees.Fenced(session)
	}
	return t.trees
}

// fence is changing for bytes: it returns what Writer.Fence is to get. It looks at /proc, which may
// wait for a close, so the caller does not hold io.
func (t *treeFS) fence(pid uint32) (session uint64, _ error) {
	session, lost := t.fs.locks.Fence(pid)
	if lost {
		return 0, locktable.ErrLost
	}
	return session, nil
}

package treefs

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/openfile"
)

// catchUp brings an open node to the version of e, and reports whether it could. io is held.
func (t *FS) catchUp(n *node, e *client.Entry) bool {
	d := n.open.draft
	switch {
	case d != nil && d.Err() != nil:
		return false
	case e.Inode().Version <= n.version.Inode().Version, d != nil && e.Inode().Version <= d.Entry().Inode().Version:
		return true
	case n.unsaved != nil:
		return !d.rewrites && e.Inode().Continues(n.version.Inode()) && t.commitUnasked(n) == gofuse.OK
	}
	n.mu.Lock()
	follows := n.follows(e)
	n.mu.Unlock()
	return follows && t.advance(n, e) == nil
}

// refresh brings an open node to the version of e, whatever has changed in it. The caller has the
// kernel drop the old one's pages. io is held.
func (t *FS) refresh(n *node, e *client.Entry, op string) gofuse.Status {
	var err error
	switch d := n.open.draft; {
	case d != nil && d.Err() != nil:
		err = d.Err()
	case e.Inode().Version <= n.version.Inode().Version:
	case !n.live:
		err = openfile.ErrOldVersion
	case n.unsaved != nil:
		return t.commit(n)
	default:
		err = t.advance(n, e)
	}
	return t.failed(op, n, err)
}

// advance moves a live node, which has nothing unsaved, to a version. io is held.
func (t *FS) advance(n *node, e *client.Entry) error {
	file, err := t.OpenEntry(t.writing, e)
	if err != nil {
		return err
	}
	if d := n.open.draft; d != nil && d.Entry() != e {
		if err := t.Leader.ResetWriter(d.Writer, e); err != nil {
			_ = file.Close() // it was not read
			return err
		}
	}
	if n.open.file != nil {
		_ = n.open.file.Close() // it was only read
	}
	n.open.file = file
	n.mu.Lock()
	defer n.mu.Unlock()
	n.version, n.unsaved = e, nil
	n.learn(e)
	return nil
}

// followAppends has a live node show the appends of others that the kernel was told of. io is held.
func (t *FS) followAppends(n *node) {
	if e := n.appended(); e != nil {
		t.catchUp(n, e)
	}
}

// appended returns the version that the node is to go on to; nil if there is none.
func (n *node) appended() *client.Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unsaved == nil && n.latest.Inode().Version > n.version.Inode().Version && n.follows(n.latest) {
		return n.latest
	}
	return nil
}

// hasOldSize reports whether the kernel may have the size of another version. The caller then drops it.
func (n *node) hasOldSize() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.retold || n.told != n.version.Inode().Version
	n.told, n.retold = n.version.Inode().Version, false
	return old
}

// dropAttr has the kernel ask for a node's attributes, and by them find its pages outdated.
func (t *FS) dropAttr(n *node) { t.Kernel.DropAttr(n.id) }

// dropPages is kernel.Conn.DropPages for a caller that holds io, for which reads wait.
func (t *FS) dropPages(n *node) {
	t.dropAttr(n)
	t.Req.Workers.Go(func() { t.Kernel.DropPages(n.id) })
}

package treefs

import (
	"log/slog"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/attr"
)

const (
	// minPinned is the size below which a file may be a log, a lock or a small database, however it was written.
	minPinned = 1 << 20
	// maxFlocked is the size below which flock(2) shows that a file is changed in place. HDF5 takes that lock on all that it writes.
	maxFlocked = 64 << 20
	// readerGrace is for how long after its open a reader keeps a live node from another host's replacement. So who
	// opens, reads and closes gets one version. Newer opens wait, and check after each gracePause.
	readerGrace = 3 * time.Second
	gracePause  = 2 * time.Millisecond
	// releaseTimeout is how long a writer waits for readers with passthrough to close the file.
	releaseTimeout = time.Second
)

// isWrittenOnce reports whether a file is taken for a part of a data set or a checkpoint.
func isWrittenOnce(e *client.Entry) bool {
	switch inode := e.Inode(); {
	case inode.Edited, inode.Unclosed, inode.RangeLocked, inode.Flocked && e.Size < maxFlocked:
		return false
	default: // holes wait to be filled
		return inode.ReadOnly || inode.ObjectTag != "" || e.Size >= minPinned && inode.Bytes == e.Size
	}
}

// isImmutable reports whether no mount is expected to edit a file in place. Only such a file is passed through,
// since its readers would miss the edit.
func isImmutable(e *client.Entry) bool {
	return e.Inode().ReadOnly || e.ReadOnlyStore || e.Attr.Has(attr.UnsetMode) && e.Attr.Mode&0o222 == 0
}

// isEdit reports whether a version has come from an older one by changes in place, or is a log that has
// started over. Anything else replaces the file.
func isEdit(e, old *client.Entry) bool {
	inode := e.Inode()
	return old.Size == 0 || inode.Content == old.Inode().Content || inode.Continues(old.Inode()) || inode.Log || inode.Edited && e.Size < minPinned
}

// isOlder reports whether n is open at a version before that of e. The lock or io is held.
func (n *node) isOlder(e *client.Entry) bool {
	return n.version != nil && e.Inode().Version > n.version.Inode().Version
}

// isBehind reports whether n stays at a version that new opens are not to see. The lock or io is held.
func (n *node) isBehind(e *client.Entry) bool {
	return n.isOlder(e) && !n.live && (n.passed || !isEdit(e, n.version))
}

// isHeldBack reports whether a reader's grace keeps n from the version of e. The lock or io is held.
func (n *node) isHeldBack(e *client.Entry) bool {
	if n.live && n.unsaved == nil && n.isOlder(e) && !isEdit(e, n.version) {
		for _, opened := range n.open.readers {
			if time.Since(opened) < readerGrace {
				return true
			}
		}
	}
	return false
}

// next returns the version that an open node has heard of and is to move to; nil if there is none.
func (n *node) next() *client.Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isOlder(n.latest) && !n.isBehind(n.latest) && !n.isHeldBack(n.latest) {
		return n.latest
	}
	return nil
}

// hear enters an answer of the leader.
func (n *node) hear(e *client.Entry) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.learn(e)
}

// follow moves an open node to the version that it has heard of. After a failure it stays where it is. io is held.
func (t *FS) follow(n *node) {
	if e, d := n.next(), n.open.draft; e != nil && (d == nil || !d.wasJustRefused() && d.Paused() == nil) {
		t.catchUp(n, e, "read")
	}
}

// catchUp brings an open node to the version of e or a later one. The leader merges its changes into that. io is held.
func (t *FS) catchUp(n *node, e *client.Entry, op string) gofuse.Status {
	switch d := n.open.draft; {
	case d != nil && d.Err() != nil:
		return t.failed(op, n, d.Err())
	case !n.isOlder(e):
		return gofuse.OK
	case n.passed:
		return t.failed(op, n, openfile.ErrOldVersion)
	case n.unsaved != nil && d.willReplace(e):
		return gofuse.OK
	case n.unsaved != nil:
		if status := t.commit(n, byMount); status != gofuse.OK || !n.isOlder(e) {
			return status
		}
	}
	if !e.Inode().Continues(n.version.Inode()) { // else the new size tells the kernel
		defer t.dropPages(n)
	}
	return t.failed(op, n, t.advance(n, e))
}

// advance makes a node live at a version. What is unsaved is discarded. io is held.
func (t *FS) advance(n *node, e *client.Entry) error {
	file, err := t.OpenEntry(t.writing, e)
	if err != nil {
		return err
	}
	discards := false
	if d := n.open.draft; d != nil && d.Entry() != e {
		discards = n.unsaved != nil
		if err := t.Leader.ResetWriter(d.Writer, e); err != nil {
			_ = file.Close() // it was not read
			return err
		}
	}
	if n.open.file != nil {
		_ = n.open.file.Close() // it was only read
	}
	if n.open.file = file; !discards { // else those bytes count as lost until the truncation is committed
		defer t.recordOpen(n)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.version, n.unsaved, n.live = e, nil, true
	n.learn(e)
	return nil
}

// noteEdit is for an answer about the file of n, which may be nil.
func (t *FS) noteEdit(n *node, e *client.Entry) {
	if n == nil || !e.Inode().Edited {
		return
	}
	n.mu.Lock()
	older := n.isOlder(e)
	if n.mu.Unlock(); older {
		t.reportIfPassed(n)
	}
}

// reportIfPassed tells the operator of a node that misses an edit, once.
func (t *FS) reportIfPassed(n *node) {
	n.mu.Lock()
	first := n.passed && !n.reported
	n.reported = n.reported || first
	if n.mu.Unlock(); first {
		t.Files.CountOutdated()
		t.Log.Warn("another host has edited a read-only file; programs that have it open by passthrough keep the old version",
			slog.String("path", n.path()), slog.String("hint", "open it again, or mount with passthrough=off"))
	}
}

// dropAttr has the kernel ask for a node's attributes, and by them find its pages outdated.
func (t *FS) dropAttr(n *node) {
	t.Kernel.DropAttr(n.id)
	for _, id := range n.mirrorIDs() {
		t.Kernel.DropAttr(id)
	}
}

// dropPages is kernel.Conn.DropPages in the background, since reads may wait for the caller.
func (t *FS) dropPages(n *node) {
	done := make(chan struct{})
	before := n.dropped.Swap(&done)
	t.dropAttr(n)
	t.Req.FollowUp(func() {
		defer close(done)
		t.Kernel.DropPages(n.id)
		if t.dropMirrors(n); before != nil {
			<-*before
		}
	})
}

// awaitDropped comes before an open or a lock is answered, without io. An invalidation that came later
// would leave old pages for a moment, and have the kernel ignore the size of a GETATTR that it crosses.
func (t *FS) awaitDropped(n *node) {
	if done := n.dropped.Load(); done != nil {
		select {
		case <-*done:
		case <-t.Req.Life.Done():
		}
	}
}

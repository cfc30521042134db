package treefs

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/outage"
)

// draft is that of a live node. Its changes count as committed when a commit has left it finished.
// The node's io guards it.
type draft struct {
	*openfile.Draft

	holders int
	wrote   bool // ever
	// unfinished says that write-back waits for a close: the file was made, or last committed, without one.
	unfinished bool
	closed     bool  // a close has committed it, so a close may not be the last
	displaces  bool  // it has replaced a version to which readers may be pinned
	incomplete error // why the last write has failed; nil if it has not
	timedOut   bool  // the last commit has, and may still succeed
	lingers    bool
	refused    time.Time // when the last commit has found no space; zero if it has not
	lateCut    bool      // such a commit was that of an ftruncate(2) which shortens the file
	reserves   bool      // it has reserved space
	shares     bool      // it has begun its file with the extents of another
	pace       pace
}

// rewrites reports whether the next commit takes all old bytes from the file.
func (d *draft) rewrites() bool {
	emptied, _ := d.Rewriting()
	return emptied
}

// willReplace reports whether that holds also for the newer version of e.
func (d *draft) willReplace(e *client.Entry) bool {
	emptied, pending := d.Rewriting()
	return emptied && (!pending || e.Inode().Truncation != 0)
}

// mayCommitEarly reports whether a commit before the close neither uploads the file, nor loses its old version.
func (d *draft) mayCommitEarly() bool {
	emptied, pending := d.Rewriting()
	return !d.Outgrown() && (!emptied || pending)
}

// wasJustRefused reports whether a commit for which no program asks is not worth another try yet.
func (d *draft) wasJustRefused() bool { return time.Since(d.refused) < time.Second }

// enterLive opens a node that is live, or becomes so. io is held.
func (t *FS) enterLive(o *openFile, by *gofuse.Caller, flags uint32, fence uint64) error {
	n := o.node
	if n.open.file == nil {
		if err := t.advance(n, n.version); err != nil {
			return err
		}
	}
	if !o.Writes {
		n.setReading(o, true)
		return nil
	}
	if n.open.draft == nil {
		w, err := t.Leader.OpenWriter(openfile.ForUser(t.writing, by.Uid), n.version)
		if err != nil {
			return err
		}
		n.open.draft = &draft{Draft: openfile.NewDraft(w)}
		t.nodes.setWriting(n, true)
	} else if d := n.open.draft; d.closed && n.unsaved == nil {
		// The RELEASE of that close may be on its way. What this writer adds is an edit all the same.
		_ = t.Leader.ResetWriter(d.Writer, n.version) // the next write tells
	}
	if n.open.draft.holders++; flags&syscall.O_TRUNC == 0 {
		return nil
	}
	if n.open.draft.Fence(fence); n.open.draft.Size() > 0 {
		o.EmptiedBy = openfile.ProcessOf(by.Pid)
	}
	if by.Uid != 0 {
		t.dropPrivileges(n)
	}
	return t.empty(n)
}

// leaveDraft takes a writer's hold back. It reports false if the draft has to linger. io is held.
func (t *FS) leaveDraft(n *node) bool {
	d := n.open.draft
	switch d.holders--; {
	case d.holders > 0:
		return true
	case n.open.count == 1 && n.isRemoved():
		n.discarded.Store(true)
		t.recordNode(n)
		t.Leader.Finish(d.Writer)
	case d.Paused() != nil:
		return false
	case d.wasJustRefused():
	case t.commit(n, byLastClose) == gofuse.OK: // no program waits for the answer: a failure is logged
		t.markClosed(n)
	case d.timedOut:
		return false
	case outage.Is(d.incomplete):
		_ = t.putAside(n) // the commit has logged it
	}
	d.Abort()
	n.open.draft = nil
	t.recordOpen(n)
	d.Unrecord()
	t.nodes.setWriting(n, false)
	n.mu.Lock()
	lost := n.unsaved != nil
	n.unsaved = nil
	if n.mu.Unlock(); lost {
		t.dropPages(n)
	}
	return true
}

// isRemoved reports whether what is written to an open node needs no commit.
func (n *node) isRemoved() bool {
	inode := n.known().Inode()
	return inode.Links == 0 && !inode.Dropped
}

// edited enters a change of a node's bytes, which has written so many. io is held.
func (n *node) edited(written int64, author uint64) {
	d, now := n.open.draft, time.Now()
	d.wrote = true
	d.Changed(author)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paged = 0; n.unsaved == nil {
		n.unsaved = &unsaved{due: now.Add(saveAfter)}
	}
	n.size.bytes = d.Size()
	n.unsaved.written += written
	n.unsaved.size, n.unsaved.mtime, n.unsaved.ctime = d.Size(), now, now
}

// dropPrivileges clears the bits that a write by an unprivileged user clears.
func (t *FS) dropPrivileges(n *node) {
	mode := n.known().Attr.Permissions().StatMode()
	plain := mode &^ syscall.S_ISUID
	if mode&syscall.S_IXGRP != 0 {
		plain &^= syscall.S_ISGID
	}
	if plain != mode {
		e, _ := t.Leader.SetAttr(t.writing, n.mount, n.inode, client.AttrChange{Mode: &plain}, client.XattrsAny) // without a leader, the commit fails too
		t.did(e)
		t.showPermissions(n, n.known())
		t.dropAttr(n)
	}
}

// failed answers a call of a draft that has failed.
func (t *FS) failed(op string, n *node, err error) gofuse.Status {
	return t.Faults.ChangeStatus(op, n.path(), err)
}

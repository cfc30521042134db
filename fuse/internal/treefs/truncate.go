package treefs

import (
	"context"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
	"millrace/internal/outage"
)

// empty is O_TRUNC of a node that has a draft, and is at the newest version. io is held.
func (t *FS) empty(n *node) error {
	d := n.open.draft
	if err := t.release(n, block.Extent{Length: block.MaxWritten}); err != nil {
		return err
	}
	if err := t.Leader.Empty(d.Writer, func() { t.saveNow(n) }); err != nil {
		return err
	}
	d.pace, d.incomplete, d.lateCut, d.refused = pace{}, nil, false, time.Time{}
	n.edited(0, openfile.Nobody)
	return nil
}

// awaitTruncation returns the file of e when no other mount has a pending truncation of it, unless this one has too.
func (t *FS) awaitTruncation(ctx context.Context, e *client.Entry) (*client.Entry, error) {
	if e.Inode().Truncation == 0 {
		return e, nil
	}
	if n := t.nodes.of(e.Inode().Number); n != nil {
		n.io.RLock()
		own := n.unsaved != nil && n.open.draft.rewrites() && !n.isOlder(e)
		if n.io.RUnlock(); own {
			return e, nil
		}
	}
	return t.Leader.AwaitTruncation(ctx, t.orOwn(e))
}

// resize sets the size, and commits at once, so that it erases nothing that others write later. After a
// pending truncation ftruncate(2) need not: the file has no bytes of others.
func (t *FS) resize(n *node, in *gofuse.SetAttrIn) (status gofuse.Status) {
	fence, err := t.fence(in.Pid)
	if err != nil {
		return t.failed("truncate", n, err)
	}
	o := t.opened(in)
	byName := o == nil || !o.Writes
	if byName {
		if o, _, status = t.open(t.Req.Life, n, &in.Caller, syscall.O_WRONLY); status != gofuse.OK {
			return status
		}
		defer t.leave(o)
	} else if status := t.refreshSize(n); status != gofuse.OK {
		return status
	}
	defer t.dropMirrors(n)
	n.io.Lock()
	defer n.io.Unlock()
	n.open.draft.Fence(fence)
	return t.resizeDraft(n, in, byName)
}

// resizeDraft is resize for a node at the newest version. io is held.
func (t *FS) resizeDraft(n *node, in *gofuse.SetAttrIn, byName bool) gofuse.Status {
	d := n.open.draft
	rewrote, shortens := d.rewrites(), int64(in.Size) < d.Size()
	if err := t.setSize(n, int64(in.Size)); err != nil {
		if outage.Is(err) && d.Size() == int64(in.Size) { // the writer goes on with it
			n.edited(0, in.LockOwner)
			d.lateCut = d.lateCut || shortens && !rewrote
		}
		return t.failed("truncate", n, err)
	}
	d.incomplete = nil
	if n.edited(0, in.LockOwner); byName { // no close follows
		return t.commit(n, byClose)
	}
	if rewrote || d.Outgrown() || n.isRemoved() {
		return gofuse.OK
	}
	if status := t.commit(n, byMount); d.Err() != nil || d.timedOut {
		return status
	}
	d.lateCut = n.unsaved != nil && (d.lateCut || shortens)
	return gofuse.OK // a lack of space is for the next write to tell
}

// setSize truncates the draft of a node. Unless that grows, what is reserved behind its end is released. io is held.
func (t *FS) setSize(n *node, size int64) (err error) {
	d := n.open.draft
	if size <= d.Size() {
		err = t.release(n, block.Extent{Offset: size, Length: block.MaxWritten})
	}
	if err != nil || size == d.Size() { // else it would make the draft replace what others write
		return err
	}
	return d.Truncate(size)
}

// checkLateCut ends a draft whose truncation would erase what others have written since its call. io is held.
func (t *FS) checkLateCut(n *node) error {
	d := n.open.draft
	if !d.lateCut || d.Entry() != n.version { // a commit that had timed out has made it
		return nil
	}
	e, err := t.Leader.Stat(t.writing, n.inode)
	if err == nil && n.isOlder(e) {
		err = errs.Errorf(errs.NoSpace, "a truncation could not be committed at once, and another host has written since").WithHint("open the file again")
		d.Fail(err)
	}
	return err
}

// refreshSize moves an open node to the newest version.
func (t *FS) refreshSize(n *node) gofuse.Status {
	e, err := t.Leader.Stat(t.Req.Life, n.inode)
	if err == nil {
		e, err = t.awaitTruncation(t.Req.Life, e)
	}
	if err != nil {
		return t.failed("truncate", n, err)
	}
	n.io.Lock()
	defer n.io.Unlock()
	n.hear(e)
	return t.catchUp(n, e, "truncate")
}

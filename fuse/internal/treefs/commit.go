package treefs

import (
	"context"
	"log/slog"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// saveAfter is how long appends to a file of a tree stay uncommitted while it is open.
	saveAfter = 10 * time.Second
	// saveAtEnd bounds their commits when the mount ends.
	saveAtEnd = 5 * time.Second
	maxSaving = 64 // at a time
)

// commit returns when the tree has what was written to a node with a draft, and takes it for finished.
// io is held.
func (t *FS) commit(n *node) gofuse.Status {
	d := n.open.draft
	status := t.store(n, false)
	if status != gofuse.OK {
		return status
	}
	changes, _ := d.Progress()
	if d.Committed(changes); !d.unfinished || n.isRemoved() {
		return gofuse.OK
	}
	err := t.Leader.Closed(t.writing, n.mount, n.inode)
	if d.unfinished = err != nil; errs.KindOf(err) == errs.Stale { // it was removed
		return gofuse.OK
	}
	return t.failed("commit", n, err)
}

// commitUnasked is commit where the writer has neither closed nor synced.
func (t *FS) commitUnasked(n *node) gofuse.Status {
	if !n.back {
		return t.commit(n)
	}
	return t.store(n, true)
}

func (t *FS) store(n *node, unasked bool) gofuse.Status {
	d, u := n.open.draft, n.unsaved
	if u == nil {
		return t.failed("commit", n, d.Err())
	}
	times := client.AttrChange{MTime: new(u.mtime)} // which programs may have seen
	if !u.atime.IsZero() {
		times.ATime = new(u.atime)
	}
	base, commit := d.Entry(), d.Sync
	if unasked {
		commit = d.Save
	}
	err := d.SetAttr(times)
	if err == nil {
		err = commit()
	}
	if n.back && d.Entry() != n.version { // else there was nothing to commit
		d.unfinished = unasked || d.Entry() == base // a writer that jumps a lot saves by itself
	}
	if err == nil {
		err = t.advance(n, d.Entry())
	}
	if err != nil {
		return t.failed("commit", n, err)
	}
	own := *n.version
	own.Asked = time.Now() // later answers count, also the older versions that a restore brings back
	t.committed.Add(n.inode, &own)
	d.rewrites = false
	t.changed.Store(new(time.Now()))
	if n.version != base && n.version.Inode().Prior != base.Inode().Version { // it has the changes of others too
		t.dropPages(n)
	}
	return gofuse.OK
}

// run commits the appends to files that stay open, until ctx ends.
func (t *FS) run(ctx context.Context) {
	for wait.For(ctx, time.Second) == nil {
		t.save(time.Now().Add(-saveAfter))
	}
}

// cutOff ends the commits that still wait a moment after ctx has ended.
func (t *FS) cutOff(ctx context.Context) {
	<-ctx.Done()
	select {
	case <-t.writing.Done():
	case <-time.After(saveAtEnd):
		t.stopWriting()
	}
}

// save commits the files that were only appended to, the first time before a limit.
func (t *FS) save(limit time.Time) {
	var all errgroup.Group
	all.SetLimit(maxSaving)
	for _, n := range t.nodes.unsavedBefore(limit) {
		all.Go(func() error {
			n.io.Lock()
			defer n.io.Unlock()
			if n.unsaved != nil && !n.open.draft.rewrites && !n.open.draft.Outgrown() && !n.isRemoved() && n.open.draft.Err() == nil {
				t.commitUnasked(n) // a failure is logged, and told by the next call
			}
			return nil
		})
	}
	_ = all.Wait() // none fails
}

// End commits appends, and discards the other changes of programs that were cut off.
func (t *FS) End() {
	t.save(time.Now())
	t.stopWriting()
	for _, n := range t.nodes.unsavedBefore(time.Now()) {
		n.io.Lock()
		if n.unsaved != nil && !n.isRemoved() {
			t.Log.Warn("the mount ended while a file was rewritten; what was not closed or synced is lost", slog.String("path", n.path()))
			n.open.draft.Abort()
		}
		n.io.Unlock()
	}
}

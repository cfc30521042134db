package client

import (
	"context"
	"crypto/rand"
	"errors"

	"millrace/api"
	"millrace/internal/errs"
)

// WriteOptions say how a file is opened for writing. With the zero value the file begins
// empty, and replaces whatever the path has when it is closed.
type WriteOptions struct {
	// Keep begins with the bytes that the file has, if there is one. Sync and Close are
	// ErrStale if somebody else has replaced them meanwhile. Write appends.
	Keep bool
	// Exclusive wants the name to be free, now and at the first commit: else ErrExists.
	// Until then the name is reserved against other exclusive writers.
	Exclusive bool
	// IfVersion is the Entry.Tag that the file must have at the first commit: else ErrStale.
	IfVersion string
	// MissingIn is the directory in which the caller has just found no such name. Unless
	// Keep or Exclusive is set too, that saves the question to a master.
	MissingIn *Entry
	// Pieces says that the writer is going to be ended by CloseAs, so that nothing is
	// uploaded before.
	Pieces bool
	// SinglePut sends the file to S3 in one request when it is closed, so that its ETag is that
	// of a PUT. If the worker runs out of space for drafts, it is uploaded in parts all the same.
	SinglePut bool
	// Attr is set on the file, where the under-store keeps attributes.
	Attr AttrChange
	// Headers are kept by object stores: "content-type", "x-amz-meta-NAME" and their like,
	// in lower case.
	Headers map[string]string
	// S3Upload counts only in CloseAs, of a writer without Keep.
	S3Upload *S3Upload
	// Recover has the worker keep what was written and is not stored in the end, and try again after an outage,
	// unless the writer is aborted; see RecoveryFiles. It is for writers whose errors may
	// reach nobody, as those of a mount. Native under-stores keep nothing for it.
	Recover bool
	// Through sends the file straight to an under-store with write-back, so that its conditions also
	// exclude writers outside the cluster. The open first waits, as long as its context lasts, for the
	// uploads of all that was closed before; a conditional commit does so again, for Config.RetryFor. In
	// other under-stores it has no effect.
	Through bool
	// Provisional has a new file in an existing native or write-back directory appear at the open, empty. Others can then
	// change its attributes, rename it or remove it; a commit after a removal is ErrNotFound. Before its first
	// commit it is not uploaded, and it is removed if the writer ends or is gone for a minute. This has no effect
	// together with Keep, IfVersion, Pieces or Through.
	Provisional bool
}

// Create begins a file that replaces whatever path has when it is closed. ctx is as in
// OpenWriter.
func (c *Client) Create(ctx context.Context, path string) (*Writer, error) {
	return c.OpenWriter(ctx, path, WriteOptions{})
}

// OpenWriter opens a file for writing. ctx covers the writer's whole life: when it ends,
// what is not committed is discarded, or kept for recovery.
func (c *Client) OpenWriter(ctx context.Context, path string, o WriteOptions) (*Writer, error) {
	path, err := clean("write", path)
	if err != nil {
		return nil, err
	}
	o.S3Upload = nil
	w := &Writer{c: c, user: userOf(ctx), path: path, o: o, attr: o.Attr, depends: o.Keep, changed: true}
	if err = w.makeProvisional(ctx); err == nil && !w.provisional {
		err = w.look(ctx)
	}
	if err != nil {
		return nil, errs.WrapOnce(err, "write", path)
	}
	return w.begin(ctx)
}

// begin starts the life of a writer that knows its file.
func (w *Writer) begin(ctx context.Context) (*Writer, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.life, w.cancel = context.WithCancel(ctx)
	w.unwatch = context.AfterFunc(ctx, w.Abandon)
	if err := w.c.enterWriter(w); err != nil {
		return nil, w.end(err)
	}
	w.setEntry(w.Entry())
	return w, nil
}

// setEntry enters the version that the writer goes on from. The session holds one of a write-back tree,
// whose tag would mean nothing once it has left that, and a file that the writer has made provisionally.
func (w *Writer) setEntry(e *Entry) {
	w.entry.Store(e)
	if e != nil && (w.err != nil || !w.provisional && (!e.WriteBack || w.inode != 0)) {
		e = nil
	}
	if e != nil {
		w.c.trees.hold(e, 1)
	}
	if w.held != nil {
		w.c.trees.hold(w.held, -1)
	}
	w.held = e
}

// look finds out what the path has, and reserves the name of an exclusive writer.
func (w *Writer) look(ctx context.Context) error {
	fresh := w.o.Keep || w.o.IfVersion != ""
	if dir := w.o.MissingIn; dir != nil && dir.Writable && dir.MountID != 0 && !fresh && !w.o.Exclusive && !w.o.Through {
		w.mount = dir.MountID
		return nil
	}
	var holder string
	if w.o.Exclusive {
		if w.o.IfVersion != "" {
			return errs.E(errs.Invalid, "", "", errors.New("a file cannot both be missing and have a version"))
		}
		holder, fresh = rand.Text(), false
		w.reserved.Store(&reservation{w.path, holder})
	}
	e, reply, err := w.c.awaitOpenWrite(ctx, w.path, &api.OpenWriteRequest{Holder: holder, User: w.user, Fresh: fresh, Through: w.o.Through})
	w.entry.Store(e)
	w.treeTag, w.inTree = string(reply.GetTreeTag()), reply.GetInTree()
	switch {
	case err != nil:
		return err
	case w.o.IfVersion != "" && (e == nil || e.Tag != w.wantedTag()):
		return errs.Stale
	case w.o.Keep && e != nil:
		w.baseLength, w.changed = e.Size, false
		w.size.Store(e.Size)
	}
	w.mount = reply.GetMountId()
	return nil
}

// wantedTag returns the version that the first commit may replace, as its target knows that.
func (w *Writer) wantedTag() string {
	if e := w.Entry(); e != nil && (w.provisional || w.treeTag != "" && w.o.IfVersion == w.treeTag) {
		return e.Tag
	}
	return w.o.IfVersion
}

// reservation is a name that the leader keeps for an exclusive writer.
type reservation struct{ path, holder string }

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
	"millrace/internal/outage"
)

// What a Writer does to the under-store: commits, and changes of its file's name.

const (
	maxPieces = 10_000
	// maxJumps is after how many writes at other offsets a mount commits a native file by itself:
	// workers take three times as many extents in one commit.
	maxJumps = 1 << 16
	// maxUnlinked is how much of its base a file keeps when it loses its name.
	maxUnlinked = 1 << 30
)

// Sync commits the file if it has changed: it returns when the under-store has it, or under
// write-back the cluster.
func (w *Writer) Sync() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.commit(nil)
}

// Save is Sync for a file that is not finished, where no program has asked for the commit. Under
// write-back such a version is uploaded late, and holds back no marker.
func (w *Writer) Save() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.commitAs(CommitOptions{Unasked: true})
}

func (w *Writer) commitAs(o CommitOptions) error {
	w.how = o
	defer func() { w.how = CommitOptions{} }()
	return w.commit(nil)
}

// Close commits as Sync does, and ends the writer.
func (w *Writer) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.close(nil)
}

// CloseAs commits a file that consists of up to 10,000 pieces of what was written, in
// their order, and ends the writer. The conditions Exclusive and IfVersion of o count
// in place of those of the open, and its Headers are added to those.
func (w *Writer) CloseAs(pieces []block.Extent, o WriteOptions) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil || len(pieces) > maxPieces {
		return w.end(errs.E(errs.Invalid, "", "", fmt.Errorf("%d pieces are more than %d", len(pieces), maxPieces)))
	}
	w.o.Exclusive, w.o.IfVersion, w.changed = o.Exclusive, o.IfVersion, true
	headers := make(map[string]string)
	maps.Copy(headers, w.o.Headers)
	maps.Copy(headers, o.Headers)
	w.o.Headers, w.o.S3Upload = headers, o.S3Upload
	flat := []int64{0, 0}
	for _, e := range pieces {
		if n := len(flat); flat[n-2]+flat[n-1] == e.Offset && e.Length >= 0 {
			flat[n-1] += e.Length
		} else {
			flat = append(flat, e.Offset, e.Length)
		}
	}
	if len(flat) == 2 && flat[1] == w.Size() {
		flat = nil
	}
	return w.close(flat)
}

func (w *Writer) close(pieces []int64) error {
	err := w.commit(pieces)
	_ = w.end(errWriterClosed) // it is for later calls
	return err
}

func (w *Writer) commit(pieces []int64) error {
	if err := w.ready(); err != nil {
		return err
	}
	blank := pieces == nil && w.isBlank()
	if !w.changed || w.nameless {
		w.fence = 0
		return nil
	}
	last, err := w.lastBytes(pieces == nil && !w.refused)
	if err == nil {
		err = cmp.Or(w.settle(), w.checkNotSuperseded())
	}
	if err != nil {
		return w.fail(err)
	}
	d, r := w.request(api.DraftOp_DRAFT_OP_COMMIT)
	r.Offset, r.Commit = last.off, &api.DraftCommit{
		Strict: w.depends, Attr: wire.FromChange(w.attr), Pieces: pieces, Fence: w.fence, Upload: w.o.S3Upload.message(),
		Subscriber: w.c.invalidations.subscriber, Retain: w.isOfMount(), Edit: !w.sequel, Truncation: w.rewrite.pending,
		Open: w.how.Unasked, Unclosed: w.how.Unclosed, Log: w.how.Log, Aside: w.how.Aside,
	}
	if w.o.Exclusive || w.o.IfVersion != "" {
		r.Tag, r.Commit.Strict, r.Commit.Exclusive = []byte(w.wantedTag()), true, w.provisional || w.o.Exclusive && w.o.Recover && !w.inTree
	}
	asked := time.Now()
	var reply *api.DraftReply
	// A truncation whose call has failed must not erase what others write afterwards.
	erases := w.isOfMount() && w.shortened && w.rewrite.pending == nil && !outage.IsHard(w.life)
	w.fence = 0
	return w.run(step{
		do: func() (err error) {
			reply, err = w.c.trees.commitInode(w.inode, r.GetCommit(), func() (*api.DraftReply, error) { return d.commit(w.life, r, last.data) })
			d.mustCompare = erases && outage.Is(err)
			return err
		},
		then: func(err error) error { return w.committed(r.GetCommit(), last, reply, err, asked, blank) },
	})
}

// committed goes on from the answer to a commit.
func (w *Writer) committed(c *api.DraftCommit, last *chunk, reply *api.DraftReply, err error, asked time.Time, blank bool) error {
	if reply.GetRetained() {
		w.number, w.refused = w.number+1, true
	}
	if reply.GetRetained() || reply == nil && w.outlasts(err) { // the latter: a new primary has no space for the changes
		w.fence = cmp.Or(c.GetFence(), w.fence)
		return w.fail(err)
	}
	w.c.entries.invalidate(w.path)
	var e *Entry
	if err = w.outcome(reply, err); err == nil {
		e, err = entryOf(reply.GetEntry(), 0, asked)
	} else if blank && errors.Is(err, errs.Stale) {
		if e, _, _ = w.c.openWrite(w.life, w.path, &api.OpenWriteRequest{Fresh: true}); e != nil && !e.IsLink() {
			err = nil
		}
	}
	if err != nil {
		return w.end(err)
	}
	if !c.GetOpen() {
		w.synced = e.Size
	}
	if w.isOfMount() {
		w.c.written.add(w.Entry(), e, last)
	}
	w.rewriteCommitted(c)
	w.rebase(e)
	return nil
}

// outcome returns what the answer to a commit means for the writer.
func (w *Writer) outcome(reply *api.DraftReply, err error) error {
	switch {
	case w.provisional && w.wasRemoved(reply.GetEntry(), err):
		return errs.Errorf(errs.NotFound, "the file was removed while it was written")
	case w.o.Exclusive && errors.Is(err, errs.Stale):
		return errs.Errorf(errs.Exists, "somebody else has made the file meanwhile, so this one was not stored")
	}
	return err
}

// settle has write-back upload what was closed since the open, if the under-store is to evaluate a condition.
func (w *Writer) settle() (err error) {
	if w.o.Through && (w.o.Exclusive || w.o.IfVersion != "" || w.depends) {
		_, _, err = w.c.openWrite(w.life, w.path, &api.OpenWriteRequest{Through: true})
	}
	return err
}

// isBlank reports whether the writer wants no more than that its file exists, as O_CREAT alone does.
// The file that somebody else has made meanwhile then serves as well.
func (w *Writer) isBlank() bool {
	return w.Entry() == nil && w.depends && w.number == 0 && w.Size() == 0 && w.attr.MTime == nil && len(w.attr.Xattrs) == 0 &&
		!w.o.Exclusive && w.o.IfVersion == ""
}

// rebase goes on from a version, without changes.
func (w *Writer) rebase(e *Entry) {
	w.dropChunk()
	w.endDraft()
	w.reserved.Store(nil)
	w.setEntry(e)
	w.o.Exclusive, w.o.IfVersion, w.treeTag, w.attr = false, "", "", AttrChange{}
	w.number, w.baseLength, w.depends, w.changed = 0, e.Size, true, false
	w.appended, w.edited, w.shortened, w.refused, w.inTree, w.jumps = false, false, false, false, false, 0
	w.size.Store(e.Size) // an append may have gone behind those of others
}

// Refresh brings a writer by path to the newest version of its file, as is due when a lock was taken.
// A new file is committed for that, and so are changes of an older version. A writer that replaces
// the file stays as it is. So does one whose file was removed, for which Refresh is ErrNotFound.
func (w *Writer) Refresh() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.ready(); err != nil {
		return err
	}
	base := w.Entry()
	switch {
	case w.nameless || w.changed && !w.depends:
		return nil
	case base == nil:
		return w.commit(nil)
	}
	e, _, err := w.c.openWrite(w.life, w.path, &api.OpenWriteRequest{})
	switch {
	case err != nil:
		return err
	case e == nil || e.IsLink():
		return errs.E(errs.NotFound, "write", w.path, nil)
	case e.Tag == base.Tag && e.Size == base.Size:
		return nil
	case w.changed:
		return w.commit(nil)
	}
	w.rebase(e)
	return nil
}

// Fence has the next commit into a tree fail if a session has ended; see Trees.Fenced. The first one
// since the last commit counts.
func (w *Writer) Fence(session uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fence = cmp.Or(w.fence, session)
}

// lastBytes returns what travels with the commit, if anything may: a whole file, or for an inode any
// chunk. It sees to it that the worker has a draft with the rest.
func (w *Writer) lastBytes(may bool) (*chunk, error) {
	if k := cmp.Or(w.filling, &chunk{}); may && (w.inode != 0 || w.number == 0 && k.off == 0 && k.end() == w.Size()) {
		return k, w.await()
	}
	if err := w.flush(); err != nil || w.number > 0 {
		return &chunk{}, err
	}
	return &chunk{}, w.changeNow(api.DraftOp_DRAFT_OP_TRUNCATE, w.Size(), nil)
}

// SetAttr changes attributes: with the next commit if one is due, and else at once. A
// later write takes back a time of modification.
func (w *Writer) SetAttr(c AttrChange) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.ready(); err != nil {
		return err
	}
	if w.changed || w.nameless {
		w.attr = w.attr.Then(c)
		return nil
	}
	if w.inode != 0 {
		_, err := w.c.trees.Fenced(w.fence).SetAttr(w.life, w.mount, w.inode, c, XattrsAny)
		return err
	}
	return w.follow(w.c.SetAttr(w.life, w.path, w.Entry().Tag, c))
}

// Rename commits the file and renames it. Later commits go to the new name.
func (w *Writer) Rename(to string, o RenameOptions) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.commit(nil); err != nil {
		return err
	}
	if w.nameless {
		return errs.E(errs.NotFound, "rename", w.path, nil)
	}
	o.IfVersion = cmp.Or(o.IfVersion, w.Entry().Tag)
	return w.follow(w.c.Rename(w.life, w.path, to, o))
}

// follow goes on with a version that has the same bytes as the last one.
func (w *Writer) follow(e *Entry, err error) error {
	if err == nil {
		w.path, w.o.IfVersion = e.Path, ""
		w.setEntry(e)
	}
	return err
}

// Moved tells the writer its path after a directory above it was renamed. The caller
// sees to it that no commit is under way from before that rename until now. there is what
// that path has, or nil; it becomes the writer's Entry if it is the same version.
func (w *Writer) Moved(to string, there *Entry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.path = to
	if e := w.Entry(); e != nil && there != nil && there.Tag == e.Tag {
		w.setEntry(there)
	}
	w.unreserve()
}

// Unlink has remove take the file's name away, by Client.Remove or by a rename over it.
// If that succeeds, the writer goes on without a name, and commits nothing. Up to 1 GiB
// of what the file had before stay readable, as far as half of the worker's space for
// drafts holds them.
func (w *Writer) Unlink(remove func() error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.ready(); w.paused != nil { // a commit would bring the name back
		return err
	}
	was := w.nameless
	w.nameless = true // so that the base is not uploaded
	w.copyBase()
	if err := remove(); err != nil {
		w.nameless = was
		return err
	}
	w.unreserve()
	return nil
}

// copyBase writes the bytes of the base into the draft.
func (w *Writer) copyBase() {
	end := min(w.baseLength, w.Size(), maxUnlinked)
	for off := int64(0); off < end && w.err == nil && w.flush() == nil; off += blockio.MaxWriteData {
		data, err := w.read(off, min(end-off, blockio.MaxWriteData))
		if err != nil {
			return
		}
		if err := w.changeNow(api.DraftOp_DRAFT_OP_WRITE, off, data); errors.Is(err, errs.NoSpace) || w.paused != nil {
			return
		} else if err != nil {
			_ = w.end(err) // the next call says it
		}
	}
}

func (w *Writer) unreserve() {
	if r := w.reserved.Swap(nil); r != nil {
		w.giveUp(w.life, r)
	}
}

func (w *Writer) giveUp(ctx context.Context, r *reservation) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), tellFor)
	defer cancel()
	_ = w.c.unreserve(ctx, r.path, r.holder) // it ends by itself within a minute
}

// keep tells the worker and the leader that the writer is still there.
func (w *Writer) keep(ctx context.Context) {
	if w.c.suspended.Load() {
		return
	}
	if d := w.draft.Load(); d != nil {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(w.life, cancel)() //nolint:contextcheck // it ends with both
		d.keep(ctx)
	}
	if r := w.reserved.Load(); r != nil {
		ctx, cancel := context.WithTimeout(ctx, tellFor)
		defer cancel()
		_, _, err := w.c.openWrite(ctx, r.path, &api.OpenWriteRequest{Holder: r.holder, User: w.user}) // without it, the commit's condition decides
		if err == nil && w.reserved.Load() == nil {
			w.giveUp(ctx, r)
		}
	}
}

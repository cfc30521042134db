package client

import (
	"cmp"
	"context"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// Ranges of the files in a tree.

// Reserve has the holes in a range of a writer's file count against the quota until they are written.
func (t *Trees) Reserve(w *Writer, e block.Extent) (*Entry, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return t.changeRange(w, e, &api.TreeRange{Kind: api.TreeRange_KIND_RESERVE})
}

// Release takes Reserve back.
func (t *Trees) Release(w *Writer, e block.Extent) (*Entry, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return t.changeRange(w, e, &api.TreeRange{Kind: api.TreeRange_KIND_RELEASE})
}

// Punch commits a hole, for a writer that has committed all else. It is ErrUnsupported if the file's bytes are in an object.
func (t *Trees) Punch(w *Writer, e block.Extent) error {
	return t.commitRange(w, e, &api.TreeRange{Kind: api.TreeRange_KIND_PUNCH})
}

// Share commits what another native file has in a range, at the same offset and without copying it. The writer has
// committed all else, and its file is empty or has begun in this way. Its size then tells how far the range was
// shared. After ErrUnsupported the caller copies the bytes.
func (t *Trees) Share(w *Writer, source *Entry, e block.Extent) error {
	return t.commitRange(w, e, &api.TreeRange{Kind: api.TreeRange_KIND_SHARE, Source: source.Inode().Number, SourceTag: []byte(source.Tag)})
}

func (t *Trees) commitRange(w *Writer, e block.Extent, r *api.TreeRange) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changed || w.inode == 0 {
		return errs.E(errs.Invalid, "write", w.path, nil).WithHint("open it by Trees.OpenWriter, and commit it first")
	}
	sequel := w.Size() == 0 || w.sequel && e.Offset >= w.synced
	r.BaseTag, r.Edit = []byte(w.Entry().Tag), !sequel
	next, err := t.changeRange(w, e, r)
	if w.c.entries.invalidate(w.path); err == nil {
		w.sequel = sequel
		w.rebase(next)
	}
	return err
}

func (t *Trees) changeRange(w *Writer, e block.Extent, r *api.TreeRange) (*Entry, error) {
	if err := cmp.Or(w.ready(), w.checkBounds(e.End(), 0)); err != nil {
		return nil, err
	}
	r.Inode, r.Range = w.inode, wire.FromExtent(e)
	return seen(t.change(w.life, &api.TreeOp{Volume: w.mount, Change: &api.TreeOp_Range{Range: r}}))
}

// FindNext returns where the next hole, or else the next data, of a version begins from an offset on; its size if there
// is none. Holes are whole blocks of 4 KiB. It is ErrStale if the version was overwritten, or is in an object.
func (t *Trees) FindNext(ctx context.Context, e *Entry, off int64, hole bool) (_ int64, err error) {
	for more := true; more && err == nil && off < e.Size; {
		r := &api.FindNextRequest{Inode: e.Inode().Number, Tag: []byte(e.Tag), Offset: off, Hole: hole}
		err = t.ask(ctx, "look for holes", func(ctx context.Context, trees api.TreeServiceClient) error {
			reply, err := trees.FindNext(ctx, r)
			off, more = reply.GetOffset(), reply.GetMore()
			return err
		})
	}
	return min(off, e.Size), err
}

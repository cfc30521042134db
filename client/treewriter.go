package client

import (
	"context"

	"millrace/api"
)

// OpenWriter opens the file of an entry for writing, with its bytes. Whatever its name is by then,
// a commit merges the changes into its newest version, and appends go to its end; after a
// truncation to nothing they replace it. The caller keeps a File of the inode open meanwhile. ctx
// is as in Client.OpenWriter. After ErrNoSpace the writer keeps what it has taken and can go on,
// unless Writer.Err says otherwise.
func (t *Trees) OpenWriter(ctx context.Context, e *Entry) (*Writer, error) {
	w := &Writer{c: t.c, user: userOf(ctx), path: e.Path, mount: e.MountID, inode: e.Inode().Number, baseLength: e.Size, depends: true}
	w.size.Store(e.Size)
	w.entry.Store(e)
	return w.begin(ctx)
}

// CheckWriterLimit returns the error that OpenWriter would have now because too many files are open.
func (t *Trees) CheckWriterLimit(ctx context.Context) error {
	if user := userOf(ctx); !t.c.writers.slots.Available(user) {
		return t.c.writers.tooMany(user)
	}
	return nil
}

// ResetWriter has a writer of OpenWriter go on from another version of its file, and discards what it has
// not committed. Unlike a new writer, it cannot be refused.
func (*Trees) ResetWriter(w *Writer, e *Entry) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.reset(e); err != nil {
		return err
	}
	if w.rewrite.pending != nil {
		w.abandonRewrite(w.life)
	}
	w.path, w.fence, w.sequel = e.Path, 0, false
	return nil
}

func (w *Writer) reset(e *Entry) error {
	if err := w.quiesce(); err != nil { // a chunk that has found no space is dropped
		return err
	}
	if d := w.draft.Load(); d != nil {
		d.discard(w.life)
	}
	w.release(w.sent)
	w.sent = nil
	w.outgrown.Store(false)
	w.rebase(e)
	return nil
}

// CommitOptions say why a mount commits a file.
type CommitOptions struct {
	// Unasked is as in Writer.Save. The version that a pending truncation displaces is then kept until
	// Finish. If the writer ends before that, it is among the Client.RecoveryFiles.
	Unasked bool
	// Unclosed and Log set those of the Inode, until a commit without them or MarkClosed.
	Unclosed, Log bool
	// Aside leaves the file as it is. What was written after a pending truncation becomes one of the
	// Client.RecoveryFiles, and the writer ends.
	Aside bool
}

// Commit is Writer.Sync with options.
func (*Trees) Commit(w *Writer, o CommitOptions) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	err := w.commitAs(o)
	if o.Aside {
		_ = w.end(errWriterClosed) // it is for later calls
	}
	return err
}

// MarkClosed ends Inode.Unclosed of the file of e.
func (t *Trees) MarkClosed(ctx context.Context, e *Entry) (*Entry, error) {
	return seen(t.change(ctx, writerStep(api.TreeWriterStep_KIND_CLOSE, e.MountID, e.Inode().Number, 0)))
}

func writerStep(kind api.TreeWriterStep_Kind, mount, inode, truncation uint64) *api.TreeOp {
	return &api.TreeOp{Volume: mount, Change: &api.TreeOp_WriterStep{WriterStep: &api.TreeWriterStep{Kind: kind, Inode: inode, Truncation: truncation}}}
}

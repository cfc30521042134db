package client

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/errs"
)

// Provisional reports whether the entry is a new file that its writer has not committed yet; see WriteOptions.Provisional.
func (e *Entry) Provisional() bool { return e.Attr.IsProvisional() }

// Provisional reports whether WriteOptions.Provisional has had its effect.
func (w *Writer) Provisional() bool { return w.provisional }

// makeProvisional makes the file, and has the writer go by its inode. Where that does not apply, it does nothing.
func (w *Writer) makeProvisional(ctx context.Context) error {
	if o := w.o; !o.Provisional || o.Keep || o.IfVersion != "" || o.Pieces || o.Through {
		return nil
	}
	if err := w.c.trees.CheckWriterLimit(ctx); err != nil {
		return err
	}
	e, err := w.c.edit(ctx, "write", w.path, &api.EditRequest{Op: api.EditOp_EDIT_OP_CREATE, Attr: wire.FromChange(w.attr)})
	switch {
	case errors.Is(err, errs.Exists), errors.Is(err, errs.NotFound), errors.Is(err, errs.Unsupported):
		return nil
	case err == nil && e.Provisional():
		w.provisional, w.mount, w.inode, w.attr = true, e.MountID, e.Inode().Number, AttrChange{MTime: w.attr.MTime}
		w.entry.Store(e)
	}
	return err
}

// checkNotSuperseded refuses the first commit of a file that another writer has committed, and that has moved
// since. It is that writer's result, as when a task is repeated and its first attempt ends late.
func (w *Writer) checkNotSuperseded() error {
	if !w.provisional || !w.Entry().Provisional() || w.o.Exclusive {
		return nil
	}
	e, err := w.c.trees.Stat(w.life, w.inode)
	if err != nil || e.Provisional() || e.Inode().Links == 0 || e.Path == w.path {
		return nil //nolint:nilerr // the commit finds out
	}
	return errs.Errorf(errs.Stale, "somebody else has written and renamed the file meanwhile, so this one was not stored")
}

// wasRemoved reports whether a commit by inode has found its file without a name.
func (w *Writer) wasRemoved(committed *api.Entry, err error) bool {
	if !errors.Is(err, errs.Stale) {
		return committed != nil && committed.GetAttr().GetInode().GetLinks() == 0
	}
	e, err := w.c.trees.Stat(w.life, w.inode)
	return errors.Is(err, errs.Stale) || err == nil && e.Inode().Links == 0
}

// removeProvisional removes the file that the writer has made, wherever it is by now, unless somebody has committed it.
func (w *Writer) removeProvisional(ctx context.Context) {
	if !w.provisional || !w.Entry().Provisional() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), tellFor)
	defer cancel()
	if e, err := w.c.trees.Stat(ctx, w.inode); err == nil && e.Provisional() {
		_ = w.c.Remove(ctx, e.Path, RemoveOptions{IfVersion: e.Tag}) // else the leader does it
	}
}

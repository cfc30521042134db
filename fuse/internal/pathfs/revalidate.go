package pathfs

import (
	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// A draft shows the version that it began with, to all who open its path. If it has no changes
// and another host has committed since, a new open has to see that. The draft then moves on, unless
// that would give a reader bytes of two versions: in that case it loses its name. Programs that lock
// the file expect it to change.

// revalidate comes before an open of n. It reports false if n has lost its name by it.
func (w *Through) revalidate(n *node) (named bool) {
	d := w.table.draftAt(n.path(), false)
	if d == nil || d.invalidations.Load() == 0 || !w.isBehind(d) {
		return true
	}
	d.awaitRelease()
	lock := w.lockPath(pathlock.Change, target{node: d.node})
	var moved bool
	switch _, dirty := d.writer.Progress(); {
	case dirty || w.table.draftAt(lock.Path, false) != d:
		lock.Unlock()
		return true
	case !w.isLocked(d.node) && w.Files.Some(d.wasReadBy):
		d.superseded.Store(true)
		w.unname(d)
	default:
		moved, _ = w.refreshDraft(d) // without a leader it stays as it is
	}
	if lock.Unlock(); moved {
		w.Kernel.DropPages(d.node.id)
	}
	return !n.removed.Load()
}

// moveUnread follows a descriptor's first read, which has found the draft's version replaced. SQLite makes that
// read without a lock. It reports whether the read is worth another try.
func (w *Through) moveUnread(o *openFile, d *draft) bool {
	defer w.lockPath(pathlock.Change, target{node: d.node}).Unlock()
	othersRead := w.Files.Some(func(h *openfile.Handle) bool { return h != &o.Handle && d.wasReadBy(h) })
	if _, dirty := d.writer.Progress(); dirty || w.table.draftAt(d.node.path(), false) != d || othersRead && !w.isLocked(d.node) {
		return false
	}
	_, err := w.refreshDraft(d)
	w.Kernel.DropAttr(d.node.id)
	return err == nil
}

// isBehind asks the leader whether a draft without changes has an old version.
func (w *Through) isBehind(d *draft) bool {
	base := d.writer.Entry()
	if _, dirty := d.writer.Progress(); dirty || base == nil {
		return false
	}
	seen := d.invalidations.Load()
	e, err := w.Client.Stat(w.Req.Life, d.node.path(), client.StatOptions{})
	behind := errs.KindOf(err) == errs.NotFound || err == nil && (e.Tag != base.Tag || e.Size != base.Size)
	if !behind && err == nil {
		d.invalidations.CompareAndSwap(seen, 0)
	}
	return behind
}

// refreshDraft reports whether the draft has another version now. If its file is gone it loses its
// name, by which programs learn that they have locked a removed file. The caller holds the path lock.
func (w *Through) refreshDraft(d *draft) (moved bool, _ error) {
	changes, _ := d.writer.Progress()
	before := d.writer.Entry()
	switch err := d.writer.Refresh(); {
	case errs.KindOf(err) == errs.NotFound && d.writer.Err() == nil:
		w.invalidate(d.node.path())
		w.unname(d)
	case err != nil:
		w.checkWriter(d)
		return false, err
	case d.writer.Entry() != before:
		w.stored(d, changes)
		return true, nil
	}
	return false, nil
}

func (d *draft) wasReadBy(h *openfile.Handle) bool {
	o, ok := h.Ops.(*openFile)
	return ok && o.opening == d.opening && o.hasRead.Load()
}

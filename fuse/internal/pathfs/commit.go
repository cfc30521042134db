package pathfs

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
	"millrace/internal/outage"
)

// sync is commit for a caller without the path lock.
func (w *Through) sync(d *draft) gofuse.Status {
	defer w.lockPath(pathlock.Change, target{node: d.node}).Unlock()
	return w.commit(d)
}

// commit returns when the under-store has what was written. A draft that fails for good loses its
// name, so that new opens find what the under-store has. The caller holds the path lock.
func (w *Through) commit(d *draft) gofuse.Status {
	changes, dirty := d.writer.Progress()
	if !dirty {
		return gofuse.OK
	}
	err := w.checkCommit(d)
	if err == nil {
		err = d.writer.Sync()
	}
	if err == nil {
		w.stored(d, changes)
		w.touchDirOf(d.node)
		return gofuse.OK
	}
	if d.holds.Load() > 0 && (outage.Is(err) || d.isIncomplete()) && d.writer.Err() == nil {
		return w.Faults.ChangeStatus("commit", d.node.path(), err)
	}
	if outage.Is(err) && !d.isIncomplete() {
		d.writer.Postpone(err, w.isLocked(d.node)) // by then another program may hold the lock
	} else {
		d.writer.Fail(err)
	}
	d.failed.Store(true)
	w.unname(d)
	return w.refused("commit", d.node.path(), err)
}

// checkCommit returns why a draft cannot be committed. One that is closed does not wait for its worker again.
func (w *Through) checkCommit(d *draft) error {
	if err := d.writer.Paused(); err != nil && d.holds.Load() == 0 {
		return err
	}
	if err := d.writer.Ready(); err != nil {
		return err
	}
	if d.isIncomplete() {
		return openfile.Incomplete(errs.Unavailable)
	}
	return w.Locks.Confirm(w.Req.Life, d.node.lockKey())
}

// unname has lookups find what the under-store has in place of a draft. Its locks stay with the path.
func (w *Through) unname(d *draft) {
	if p := d.node.path(); !d.node.removed.Load() {
		w.removeNumbered(p)
		w.Req.FollowUp(func() { w.dentries.dropName(p) }) // it needs the directory's lock, whose holder may wait for the path lock
	}
}

// checkWriter follows a call of the writer that failed. If that has ended the writer, the
// commit fails too, and frees the name for others.
func (w *Through) checkWriter(d *draft) {
	if d.writer.Err() != nil && !d.failed.Swap(true) {
		w.Req.FollowUp(func() { w.sync(d) })
	}
}

// draftStatus answers a change of a draft's bytes.
func (w *Through) draftStatus(op string, d *draft, err error) gofuse.Status {
	if err != nil {
		w.checkWriter(d)
	}
	return w.Faults.Status(op, d.node.path(), err)
}

// stored enters the writer's latest version, which has so many of the draft's changes.
func (w *Through) stored(d *draft, changes uint64) {
	e := d.writer.Entry()
	if e == nil || d.node.removed.Load() {
		return
	}
	d.stored(e, changes)
	if !d.apart {
		w.Numbers.Set(fileattr.DerivedNumber(e), d.ino)
	}
	w.learn(e)
	w.recordDraft(d)
}

// letGo gives up a hold on a draft. The last one commits and ends it; those who still
// read its node stay with that version. The caller holds the path lock.
func (w *Through) letGo(d *draft) {
	if d.holds.Add(-1) > 0 {
		return
	}
	n := d.node
	if !n.removed.Load() {
		w.commit(d) // no program waits for the answer: a failure is logged
	}
	if read := w.table.detach(d); read && !n.removed.Load() {
		w.readVersion(n, d.opening, d.writer.Entry())
	}
	d.writer.Unrecord()
	w.drafts.remove(d)
	w.opens.leave(n, d.opening) // the writer ends with its source
	w.table.forget(n.id, 1)
	close(d.ended)
}

package fuse

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/pathlock"
)

// Flush comes with the close of each copy of a descriptor: also when a shell has
// redirected its output, or a child starts another program. So it commits only for a
// process that has written, or that leaves the file empty. It reports a failure to every
// process: the writer may have been a child, whose exit drops the errors of its closes.
func (w *writable) Flush(_ <-chan struct{}, in *gofuse.FlushIn) gofuse.Status {
	o, ok := w.files.get(in.Fh)
	if !ok || o.draft == nil {
		return gofuse.OK
	}
	d, status := o.draft, gofuse.OK
	failed := d.writer.Err() != nil // waits for a commit that is under way
	if written, onlyEmptied := d.owes(in.LockOwner); failed || written || onlyEmptied && w.isLastClose(o, d.ino, in.Pid) {
		status = w.sync(d)
	}
	d.closing.Store(d.holds.Load() == 1)
	return status
}

// Fsync commits what anybody has written, also by a descriptor that only reads.
func (w *writable) Fsync(_ <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	o, ok := w.files.get(in.Fh)
	if !ok {
		return gofuse.EBADF
	}
	v, _ := w.table.state(o.node)
	if v.draft == nil && !o.node.removed.Load() {
		v.draft = w.table.draftAt(o.node.path(), false)
	}
	if v.draft == nil {
		return gofuse.OK
	}
	return w.sync(v.draft)
}

func (w *writable) Release(_ <-chan struct{}, in *gofuse.ReleaseIn) {
	o, ok := w.files.remove(in.Fh)
	if !ok {
		return
	}
	w.release(o)
	if o.draft != nil {
		defer w.lockPath(pathlock.Change, target{node: o.node}).Unlock()
		w.letGo(o.draft)
	}
}

// sync is commit for a caller without the path lock.
func (w *writable) sync(d *draft) gofuse.Status {
	defer w.lockPath(pathlock.Change, target{node: d.node}).Unlock()
	return w.commit(d)
}

// commit returns when the under-store has what was written. A draft that fails loses its
// name, so that new opens find what the under-store has. The caller holds the path lock.
func (w *writable) commit(d *draft) gofuse.Status {
	changes, dirty := d.progress()
	if !dirty {
		return gofuse.OK
	}
	w.confirmLocks(d)
	err := d.writer.Sync()
	if err == nil {
		w.stored(d, changes)
		w.touchDirOf(d.node)
		return gofuse.OK
	}
	d.failed.Store(true)
	w.unname(d)
	return w.refused("commit", d.node.path(), err)
}

// unname has lookups find what the under-store has in place of a draft. Its locks stay with the path.
func (w *writable) unname(d *draft) {
	if p := d.node.path(); !d.node.removed.Load() {
		w.removeNumbered(p)
		w.req.workers.Go(func() { w.dentries.dropName(p) }) // it needs the directory's lock, whose holder may wait for the path lock
	}
}

// checkWriter follows a call of the writer that failed. If that has ended the writer, the
// commit fails too, and frees the name for others.
func (w *writable) checkWriter(d *draft) {
	if d.writer.Err() != nil && !d.failed.Swap(true) {
		w.req.workers.Go(func() { w.sync(d) })
	}
}

// draftStatus answers a change of a draft's bytes.
func (w *writable) draftStatus(op string, d *draft, err error) gofuse.Status {
	if err != nil {
		w.checkWriter(d)
	}
	return w.faults.status(op, d.node.path(), err)
}

// stored enters the writer's latest version, which has so many of the draft's changes.
func (w *writable) stored(d *draft, changes uint64) {
	e := d.writer.Entry()
	if e == nil || d.node.removed.Load() {
		return
	}
	d.stored(e, changes)
	if !d.apart {
		w.numbers.set(inode(e), d.ino)
	}
	w.learn(e)
}

// letGo gives up a hold on a draft. The last one commits and ends it; those who still
// read its node stay with that version. The caller holds the path lock.
func (w *writable) letGo(d *draft) {
	if d.holds.Add(-1) > 0 {
		return
	}
	n := d.node
	if !n.removed.Load() {
		w.commit(d) // no program waits for the answer: a failure is logged
	}
	if read := w.table.detach(d); read && !n.removed.Load() {
		w.readVersion(d.opening, d.writer.Entry())
	}
	w.drafts.remove(d)
	w.pass.leave(n, d.opening) // the writer ends with its source
	w.table.forget(n.id, 1)
	close(d.ended)
}

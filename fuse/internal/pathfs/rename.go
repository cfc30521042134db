package pathfs

import (
	"cmp"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// Rename implements dispatch.Changer.
func (w *Through) Rename(_ <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	from, fromStatus := w.oldName(in.NodeId, oldName)
	to, toStatus := w.newName(in.Newdir, newName)
	if status := cmp.Or(fromStatus, toStatus); status != gofuse.OK {
		return status
	}
	if in.Flags&^unix.RENAME_NOREPLACE != 0 {
		return w.unsupported("renameat2", from.path(), "under-stores have neither RENAME_EXCHANGE nor RENAME_WHITEOUT", gofuse.EINVAL)
	}
	w.awaitRelease(to)
	lock := w.lockPaths(pathlock.Move, from, to)
	defer lock.Unlock()
	if len(w.drafts.below(lock.Second)) > 0 {
		return gofuse.Status(syscall.ENOTEMPTY)
	}
	if err := cmp.Or(w.confirmLocksAt(lock.Path), w.confirmLocksAt(lock.Second)); err != nil {
		return w.refused("rename", lock.Path, err)
	}
	o := client.RenameOptions{NoReplace: in.Flags != 0, Cached: true}
	if err := w.unlinkKeepingOpen(lock.Second, func() error { return w.rename(from, to, o) }); err != nil {
		w.invalidate(lock.Second)
		if w.table.hasDir(lock.Path) {
			return w.refused("rename directory", lock.Path, err)
		}
		return w.refused("rename", lock.Path, err)
	}
	return gofuse.OK
}

// rename renames in the under-store, and has the nodes follow.
func (w *Through) rename(from, to target, o client.RenameOptions) error {
	if d := w.table.draftAt(from.path(), false); d != nil {
		return w.renameDraft(d, from, to, o)
	}
	for _, d := range w.drafts.below(from.path()) {
		if err := d.writer.Ready(); err != nil && d.writer.Err() == nil { // its commit would go to the old path
			return err
		}
	}
	return w.keepingBytes(from.path(), func(ifVersion string) (*client.Entry, error) {
		o.IfVersion = ifVersion
		e, err := w.changer.Rename(w.Req.Life, from.path(), to.path(), o)
		if err != nil {
			return nil, err
		}
		w.renamed(from, to)
		if e.Dir {
			w.renamedTree(from.path(), to.path())
		}
		return e, nil
	})
}

func (w *Through) renameDraft(d *draft, from, to target, o client.RenameOptions) error {
	if d.isIncomplete() {
		return openfile.Incomplete(errs.Unavailable)
	}
	changes, dirty := d.writer.Progress()
	before := d.writer.Entry()
	all, done := w.readings(from.path())
	defer done()
	if err := d.writer.Rename(to.path(), o); err != nil {
		w.checkWriter(d)
		return err
	}
	w.renamed(from, to)
	w.stored(d, changes)
	if after, _ := d.writer.Progress(); !dirty && after == changes {
		w.carryOver(all, before.Tag, d.writer.Entry())
	}
	return nil
}

func (w *Through) renamed(from, to target) {
	w.vacate(to)
	w.moveNodes(from.path(), to.path())
	w.gone(from)
}

// moveNodes gives nodes another path. They take their inode numbers along, so what comes
// to the old path needs others.
func (w *Through) moveNodes(from, to string) {
	w.Locks.Rekey(locktable.Key{Path: from}, locktable.Key{Path: to})
	for before, after := range w.table.rename(from, to) {
		w.Numbers.Set(after, w.Numbers.Of(before))
		w.Numbers.Set(before, fileattr.NewNumber())
	}
}

// renamedTree has all that is below a directory follow it.
func (w *Through) renamedTree(from, to string) {
	w.Entries.Invalidate(nil, []string{from, to})
	w.dentries.absences.move(from, to)
	for _, old := range w.table.pathsBelow(from) {
		p := to + old[len(from):]
		w.removeNodes(p)
		w.dentries.absences.take(p)
		w.moveNodes(old, p)
		if d := w.table.draftAt(p, false); d != nil {
			w.movedDraft(d, p)
		}
		all, done := w.readings(p)
		if len(all) > 0 {
			if e, _, _ := w.present(w.Req.Life, p); e != nil {
				w.carryOver(all, e.Tag, e)
			}
		}
		done()
	}
}

// movedDraft has a draft follow its directory. If no commit comes, those who read its node
// are left with the writer's version, so that has to be one of the new path.
func (w *Through) movedDraft(d *draft, p string) {
	e, _, _ := w.present(w.Req.Life, p)
	d.writer.Moved(p, e)
	w.recordDraft(d)
	if changes, dirty := d.writer.Progress(); !dirty && e != nil && d.writer.Entry() == e {
		w.stored(d, changes)
	}
}

package treefs

import (
	"cmp"
	"path"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
	"millrace/internal/outage"
)

const noSpace = gofuse.Status(syscall.ENOSPC)

// cause is what has asked for a commit.
type cause uint8

const (
	byMount cause = iota // and no program
	bySync               // or by an unlock or a rename
	byClose              // of one of perhaps several descriptors
	byLastClose
)

// commit returns when the tree has what was written to a node with a draft. io is held.
func (t *FS) commit(n *node, by cause) gofuse.Status {
	d := n.open.draft
	err := t.store(n, by)
	status := t.failed("commit", n, err)
	d.timedOut = outage.Is(err) && d.Err() == nil
	if d.refused = (time.Time{}); status == noSpace {
		d.refused = time.Now()
	}
	if status != gofuse.OK || by == byMount { // its authors still owe a close
		return status
	}
	defer t.recordOpen(n)
	changes, _ := d.Progress()
	d.Committed(changes)
	t.Leader.Finish(d.Writer)
	if d.closed = d.closed || by == byClose && d.Size() > 0; !d.unfinished || n.isRemoved() {
		return gofuse.OK
	}
	err = t.Leader.Closed(t.writing, n.mount, n.inode)
	if d.unfinished = err != nil; errs.KindOf(err) == errs.Stale { // it was removed
		return gofuse.OK
	}
	return t.failed("commit", n, err)
}

// options returns those of a commit. Readers treat a small file the same whether it is closed or not,
// unless it is a log that displaces a large one.
func (d *draft) options(by cause) client.CommitOptions {
	closes := by == byLastClose || by == byClose && !d.closed && d.holders == 1
	log := !closes && d.displaces && d.pace.isLog()
	return client.CommitOptions{Unasked: by == byMount, Unclosed: log || !closes && d.Size() >= minPinned, Log: log}
}

func (t *FS) store(n *node, by cause) error {
	d, u := n.open.draft, n.unsaved
	if err := d.Ready(); u == nil || err != nil {
		return err
	}
	rewrites := d.rewrites()
	if rewrites && d.incomplete != nil && by != byMount {
		return openfile.Incomplete(d.incomplete)
	}
	d.displaces = d.displaces || rewrites && n.version.Size >= minPinned
	times := client.AttrChange{MTime: new(u.mtime)} // which programs may have seen
	if !u.atime.IsZero() {
		times.ATime = new(u.atime)
	}
	old, base := n.version, d.Entry()
	err := cmp.Or(t.checkLateCut(n), d.SetAttr(times))
	if err == nil {
		err = t.Leader.Commit(d.Writer, d.options(by))
	}
	if n.back && d.Entry() != old { // else there was nothing to commit
		d.unfinished = by == byMount || d.Entry() == base // a writer that jumps a lot saves by itself
	}
	if err != nil {
		return err
	}
	return t.advanceToOwn(n, rewrites)
}

// advanceToOwn moves a node to the version that its writer has just made. io is held.
func (t *FS) advanceToOwn(n *node, rewrites bool) error {
	d, old := n.open.draft, n.version
	if err := t.advance(n, d.Entry()); err != nil {
		return err
	}
	d.lateCut = false
	t.remember(n.version)
	t.changed.Store(new(time.Now()))
	if hasOthersChanges(n.version, old, rewrites) {
		t.dropPages(n)
	}
	return nil
}

// hasOthersChanges reports whether the result of a commit may have their writes, or their truncation.
func hasOthersChanges(e, base *client.Entry, rewritten bool) bool {
	now, old := e.Inode(), base.Inode()
	return e != base && (now.Prior != old.Version || now.Content != old.Content && base.Size > 0 && !rewritten)
}

// remember keeps the result of a change for the opens that it has overtaken.
func (t *FS) remember(e *client.Entry) {
	own := *e
	own.Asked = time.Now() // later answers count, also the older versions that a restore brings back
	t.committed.Add(e.Inode().Number, &own)
}

// markClosed follows the last close. After a failure, the file is read without passthrough. io is held.
func (t *FS) markClosed(n *node) {
	if n.open.draft.wrote && n.version.Inode().Unclosed {
		if e, err := t.Leader.MarkClosed(t.writing, n.version); err == nil {
			t.remember(e)
		}
	}
}

// CommitRenamed commits the files that a rename is about to move, so that nobody finds them empty at their new names.
func (t *FS) CommitRenamed(from, to client.Name, mode client.RenameMode) gofuse.Status {
	status := t.commitNamed(from)
	if status == gofuse.OK && mode == client.RenameExchange {
		return t.commitNamed(to)
	}
	return status
}

func (t *FS) commitNamed(at client.Name) gofuse.Status {
	name := cmp.Or(at.Name, path.Base(at.Path))
	candidates := t.nodes.unsaved(func(n *node) bool { return path.Base(n.name) == name || n.latest.Inode().Links > 1 })
	if len(candidates) == 0 {
		return gofuse.OK
	}
	var e *client.Entry
	var err error
	if at.Path != "" {
		e, err = t.Client.Stat(t.Req.Life, at.Path, client.StatOptions{})
	} else {
		e, _, err = t.Leader.Lookup(t.Req.Life, at)
	}
	if e == nil || e.Inode() == nil || e.IsLink() {
		return t.Faults.ChangeStatus("rename", candidates[0].path(), err)
	}
	if len(t.nodes.unsaved(func(n *node) bool { return n.unsaved.lost && n.inode == e.Inode().Number && !n.isOlder(e) })) > 0 {
		return gofuse.EIO
	}
	status := gofuse.OK
	if n := t.nodes.of(e.Inode().Number); n != nil {
		n.whileUnsaved(func(n *node) { status = t.commit(n, bySync) })
	}
	return status
}

package treefs

import (
	"context"
	"path"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

// What package pathfs needs where its directories have entries of a tree.

// Serves reports whether an entry that was found by its path gets a tree node: a native directory,
// or under write-back all but directories. t may be nil.
func (t *FS) Serves(e *client.Entry) bool {
	return t != nil && e.Inode() != nil && e.Dir != e.WriteBack
}

// ReplyRoot answers the lookup of a native directory. Its attributes may be old.
func (t *FS) ReplyRoot(out *gofuse.EntryOut, e *client.Entry) {
	old := *e
	old.Asked = time.Time{}
	n := t.reply(out, &old)
	out.SetEntryTimeout(cacheTimeout)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rename(e.Path, cacheTimeout)
	t.nodes.record(n)
}

// ReplyFile answers a lookup by path that has found a file of a tree.
func (t *FS) ReplyFile(out *gofuse.EntryOut, e *client.Entry, asked time.Time, pid uint32) {
	own := *e
	if own.Asked = asked; e.IsLink() { // it has the times of its target
		own.Asked = time.Time{}
	}
	name := path.Base(e.Path)
	sent, _ := t.Retries.Expects(pid, name)
	if n := t.reply(out, &own); sent {
		t.Retries.Found(pid, name, n.id)
		t.Retries.Served(pid, e.Path)
	}
	if t.Entries.Outdated(e.Path, false, asked) {
		out.SetEntryTimeout(0)
		out.SetAttrTimeout(0)
	}
}

// ReplyKnown answers a lookup by path with the file that an earlier one has found, which under a lease needs no
// call. It is kernel.Retry if the caller has to ask by path after all. t may be nil.
func (t *FS) ReplyKnown(ctx context.Context, out *gofuse.EntryOut, earlier *client.Entry, pid uint32) gofuse.Status {
	if t == nil || earlier.IsLink() || earlier.Inode().Links != 1 {
		return kernel.Retry
	}
	e, err := t.Leader.Stat(ctx, earlier.Inode().Number)
	switch kind := errs.KindOf(err); {
	case kind == errs.Stale, kind == errs.Permission, err == nil && (e.Path != earlier.Path || e.Inode().Links != 1):
		return kernel.Retry
	case err == nil:
		t.ReplyFile(out, e, e.Asked, pid)
	}
	return t.Faults.Status("lookup", earlier.Path, err)
}

// ReplyListed gives an entry of a listing by path its node, if it is a file of a tree and as recent
// as an answer by inode would be.
func (t *FS) ReplyListed(out *gofuse.EntryOut, l opendir.Listed) {
	e := *l.Entry
	if e.Asked = l.Asked; !e.Dir && !e.IsLink() && t.mayList(&e) && !t.Entries.Outdated(e.Path, false, l.Asked) {
		t.reply(out, &e)
	}
}

// RecheckFiles has the kernel ask about the files that an invalidation covers; GetAttr then finds the
// names that are outdated. It returns the paths that another client has changed, since the kernel does
// not ask before it refuses a file as a directory.
func (t *FS) RecheckFiles(notice client.Notice) (suspects []string) {
	for p, n := range t.answers.covered(notice) {
		if t.recheck(n, notice.Direct); notice.Direct {
			suspects = append(suspects, p)
		}
	}
	return suspects
}

// ReplyNew answers with the node of a name that this mount has made.
func (t *FS) ReplyNew(out *gofuse.EntryOut, e *client.Entry) { t.reply(out, e) }

// Changed enters a change by this mount of e, which may be nil.
func (t *FS) Changed(e *client.Entry) { t.did(e) }

// MovedDir enters that this mount has renamed a directory.
func (t *FS) MovedDir(from, to string) { t.moves.add(from, to) }

// HasInode reports whether lookups find a node of an inode.
func (t *FS) HasInode(number uint64) bool { return t.nodes.of(number) != nil }

// InodeOf returns the under-store and the inode of a tree node.
func (t *FS) InodeOf(id uint64) (mount, inode uint64) {
	n := t.nodes.get(id)
	return n.mount, n.inode
}

// OpenBorrowed opens the file of e for a thread that has only a path node of it. The descriptor holds
// a reference to the tree node, which the kernel may not know.
func (t *FS) OpenBorrowed(e *client.Entry, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := t.nodes.refer(e, e.Path, 0)
	o, why, status := t.open(t.Req.Life, n, &in.Caller, in.Flags)
	if status != gofuse.OK {
		t.nodes.forget(n, 1)
		return status
	}
	o.borrowed = true
	t.borrowed.Add(1)
	t.handOver(o, why, out)
	return gofuse.OK
}

// ShowBorrowed corrects the attributes of a path node by what such a descriptor has written.
func (t *FS) ShowBorrowed(out *gofuse.AttrOut) {
	if t.borrowed.Load() == 0 {
		return
	}
	t.Files.Some(func(h *openfile.Handle) bool {
		o, ok := h.Ops.(*openFile)
		if !ok || !o.borrowed || t.number(o.node) != out.Ino {
			return false
		}
		if e := o.node.known(); e != nil {
			t.fillAttr(&out.Attr, o.node, e)
			out.SetTimeout(0)
		}
		return true
	})
}

// SetAttrIfBorrowed answers a SETATTR of a path node if it came by such a descriptor.
func (t *FS) SetAttrIfBorrowed(in *gofuse.SetAttrIn, out *gofuse.AttrOut) (_ gofuse.Status, borrowed bool) {
	o := t.opened(in)
	if o == nil {
		return gofuse.OK, false
	}
	defer out.SetTimeout(0)
	return t.setAttr(o.node, in, out), true
}

// SetAttrOf answers a SETATTR of a path node with the file of e.
func (t *FS) SetAttrOf(e *client.Entry, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := t.nodes.refer(e, e.Path, 0)
	defer t.nodes.forget(n, 1)
	defer out.SetTimeout(0)
	return t.setAttr(n, in, out)
}

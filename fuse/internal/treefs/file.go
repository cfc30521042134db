package treefs

import (
	"errors"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
	"millrace/internal/outage"
)

// openFile is an open descriptor of a tree node, and implements openfile.Ops. It has a version of its
// own if the node was pinned at the open, and reads that while the node stays so.
type openFile struct {
	openfile.Handle
	fs       *FS
	node     *node
	path     string           // at which it was opened
	backing  openfile.Backing // the node's
	borrowed bool             // see OpenBorrowed
}

// opened returns the descriptor by which attributes are set; nil if they are set by name, or it is of a path node.
func (t *FS) opened(in *gofuse.SetAttrIn) *openFile {
	if in.Valid&gofuse.FATTR_FH == 0 {
		return nil
	}
	return t.descriptor(in.Fh)
}

// descriptor returns nil unless the handle is open, and of a tree node.
func (t *FS) descriptor(fh uint64) (o *openFile) {
	if h, ok := t.Files.Get(fh); ok {
		o, _ = h.Ops.(*openFile)
	}
	return o
}

func (o *openFile) Path() string { return o.path }

func (o *openFile) Write(in *gofuse.WriteIn, data []byte) (int, gofuse.Status) {
	t, n, writer := o.fs, o.node, in.Pid
	if in.WriteFlags&gofuse.WRITE_CACHE != 0 { // pages of a mapping, which a thread of the kernel may write
		writer = o.Opener
	}
	fence, err := t.fence(writer)
	if err != nil {
		return 0, t.failed("write", n, err)
	}
	defer t.dropMirrors(n)
	n.io.Lock()
	defer n.io.Unlock()
	if t.follow(n); in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 {
		t.dropPrivileges(n)
	}
	d := n.open.draft
	if !d.refused.IsZero() && !d.rewrites() && int64(in.Offset)+int64(len(data)) > d.Size() { // it grows no further until there is space
		if status := t.commit(n, byMount); status != gofuse.OK {
			return 0, status
		}
	}
	d.Fence(fence)
	end := d.Size()
	at, written, err := d.Apply(in, data)
	if d.incomplete = nil; written < len(data) && (errors.Is(err, errs.NoSpace) || outage.Is(err)) {
		d.incomplete = err
	}
	if err != nil && (written == 0 || d.Err() != nil) {
		return 0, t.failed("write", n, err)
	}
	d.pace.note(at == end, written, time.Now())
	n.edited(int64(written), openfile.AuthorOf(in))
	return written, gofuse.OK
}

// Flush does not commit what is written to a removed file.
func (o *openFile) Flush(in *gofuse.FlushIn) gofuse.Status {
	t, n := o.fs, o.node
	n.io.Lock()
	defer n.io.Unlock()
	d := n.open.draft
	if err := d.Err(); err != nil || n.isRemoved() {
		return t.failed("commit", n, err)
	}
	written, onlyEmptied := d.Owes(in.LockOwner)
	if written || onlyEmptied && n.unsaved != nil && (!d.rewrites() || t.Files.IsLastClose(&o.Handle, t.number(n), in.Pid)) {
		return t.commit(n, byClose)
	}
	return gofuse.OK
}

func (o *openFile) Fsync() gofuse.Status { return o.sync(false) }

func (o *openFile) CommitToUnlock() gofuse.Status { return o.sync(true) }

func (o *openFile) sync(lastChance bool) gofuse.Status {
	t, n := o.fs, o.node
	if current := t.nodes.of(n.inode); current != nil && o.File != nil {
		n = current
	}
	n.io.Lock()
	defer n.io.Unlock()
	if n.open == nil || n.open.draft == nil {
		return gofuse.OK
	}
	status := t.commit(n, bySync)
	switch d := n.open.draft; {
	case !lastChance, status == gofuse.OK:
	case d.timedOut:
		return openfile.CommitTimedOut
	case outage.Is(d.incomplete) && d.rewrites():
		t.putAside(n)
		d.Fail(d.incomplete)
	case status == noSpace:
		d.Fail(errs.Errorf(errs.NoSpace, "there was no space for what was written under a lock").WithHint("open the file again"))
	}
	return status
}

func (o *openFile) Release() {
	o.fs.leave(o)
	o.fs.Files.CloseFile(&o.Handle)
}

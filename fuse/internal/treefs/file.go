package treefs

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/openfile"
)

// openFile is an open descriptor of a tree node, and implements openfile.Ops. It has a version of its
// own only if the node is pinned.
type openFile struct {
	openfile.Handle
	fs       *FS
	node     *node
	path     string           // at which it was opened
	backing  openfile.Backing // the node's
	opener   uint32           // the thread
	borrowed bool             // see OpenBorrowed
}

// opened returns the descriptor by which attributes are set; nil if they are set by name, or it is of a path node.
func (t *FS) opened(in *gofuse.SetAttrIn) (o *openFile) {
	if in.Valid&gofuse.FATTR_FH == 0 {
		return nil
	}
	if h, ok := t.Files.Get(in.Fh); ok {
		o, _ = h.Ops.(*openFile)
	}
	return o
}

func (o *openFile) Path() string { return o.path }

func (o *openFile) VersionGone() (repeated bool) {
	o.fs.Entries.Drop(o.path)
	return false
}

func (o *openFile) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	t, n := o.fs, o.node
	if n.oldPages.Store(false); o.File != nil {
		return t.Files.Read(cancel, in, buf, &o.Handle)
	}
	if n.appended() != nil {
		n.io.Lock()
		t.followAppends(n)
		n.io.Unlock()
	}
	ctx := t.Req.Context(cancel, in.Pid)
	defer ctx.End()
	n.io.RLock()
	defer n.io.RUnlock()
	var got int
	var err error
	if buf, d := buf[:min(int(in.Size), len(buf))], n.open.draft; d != nil && d.wrote { // its versions are not worth caching
		got, err = d.ReadAt(buf, int64(in.Offset))
	} else {
		got, err = n.open.file.ReadAtContext(ctx, buf, int64(in.Offset))
	}
	return t.Files.Reply(&o.Handle, buf, got, err)
}

func (o *openFile) Write(in *gofuse.WriteIn, data []byte) gofuse.Status {
	t, n, writer := o.fs, o.node, in.Pid
	if in.WriteFlags&gofuse.WRITE_CACHE != 0 { // pages of a mapping, which a thread of the kernel may write
		writer = o.opener
	}
	fence, err := t.fence(writer)
	if err != nil {
		return t.failed("write", n, err)
	}
	n.io.Lock()
	defer n.io.Unlock()
	if t.followAppends(n); in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0 {
		t.dropPrivileges(n)
	}
	n.open.draft.Fence(fence)
	at, err := n.open.draft.Apply(in, data)
	if err != nil {
		return t.failed("write", n, err)
	}
	n.edited(at, int64(len(data)), openfile.AuthorOf(in))
	return gofuse.OK
}

func (o *openFile) Fallocate(in *gofuse.FallocateIn) gofuse.Status {
	t, n := o.fs, o.node
	fence, err := t.fence(in.Pid)
	if err != nil {
		return t.failed("fallocate", n, err)
	}
	n.io.Lock()
	defer n.io.Unlock()
	n.open.draft.Fence(fence)
	from := n.open.draft.Size()
	if in.Mode&openfile.ZeroingModes != 0 {
		from = min(from, int64(in.Offset))
	}
	changed, err := n.open.draft.Allocate(in)
	if changed {
		n.edited(from, 0, openfile.Anybody)
	}
	return t.failed("fallocate", n, err)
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
	if written || onlyEmptied && n.unsaved != nil && (!d.rewrites || t.Files.IsLastClose(&o.Handle, t.number(n), in.Pid)) {
		return t.commit(n)
	}
	return gofuse.OK
}

func (o *openFile) Fsync() gofuse.Status {
	t, n := o.fs, o.node
	if current := t.nodes.of(n.inode); current != nil && o.File != nil {
		n = current
	}
	n.io.Lock()
	defer n.io.Unlock()
	if n.open == nil || n.open.draft == nil {
		return gofuse.OK
	}
	return t.commit(n)
}

func (o *openFile) Release() {
	o.fs.leave(o)
	o.fs.Files.CloseFile(&o.Handle)
}

package treefs

import (
	"crypto/rand"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
)

// Tmpfile implements dispatch.Changer.
func (t *FS) Tmpfile(_ <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	return t.TmpfileWith(in, dir.path(), out, func(name string, n client.NewInode) (*client.Entry, gofuse.Status) {
		e, err := t.Changing(in.Pid).Make(t.Req.Life, dir.child(name), n)
		t.did(e)
		return e, t.status("create", dir, err)
	})
}

// TmpfileWith opens the file that makeFile makes.
func (t *FS) TmpfileWith(in *gofuse.CreateIn, dir string, out *gofuse.CreateOut, makeFile func(string, client.NewInode) (*client.Entry, gofuse.Status)) gofuse.Status {
	name, mode := "#"+rand.Text(), fileattr.NewMode{Mode: fileattr.TypeFile | in.Mode, Umask: in.Umask}
	file := client.NewInode{Unnamed: true, Open: true, Attr: mode.Attr(in.Owner), Plain: t.Look.IsPlain(mode.Masked(), in.Owner)}
	status := t.CreateWith(in, dir, name, out, func(bool) (*client.Entry, gofuse.Status) { return makeFile(name, file) }, nil)
	if status == gofuse.OK {
		n := t.nodes.get(out.NodeId)
		n.unnamed.Store(true)
		t.recordNode(n)
	}
	return status
}

// Linking calls link, which gives a node a name. A file of O_TMPFILE is committed first, so that it appears whole.
func (t *FS) Linking(id uint64, link func() gofuse.Status) (status gofuse.Status) {
	n := t.nodes.get(id)
	if !n.unnamed.Load() {
		return link()
	}
	if n.discarded.Load() {
		return gofuse.ENOENT
	}
	if n.whileUnsaved(func(n *node) { status = t.commit(n, bySync) }); status == gofuse.OK {
		status = link()
	}
	n.unnamed.CompareAndSwap(true, status != gofuse.OK)
	return status
}

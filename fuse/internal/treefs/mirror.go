package treefs

import (
	"slices"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/openfile"
)

// Under write-back, programs may have an object open when it enters the tree. The kernel keeps their path
// node, which then mirrors the tree node: it is read through a descriptor of that node which the kernel does
// not know, and its pages and attributes are invalidated together with the tree node's.

// OpenMirror opens the file of e for a path node, and returns the descriptor's handle.
func (t *FS) OpenMirror(e *client.Entry, pathNode uint64) (fh uint64, _ error) {
	n := t.nodes.refer(e, e.Path, 0)
	o, _, err := t.enter(t.Req.Life, n, e, &gofuse.Caller{}, 0, true)
	if err != nil {
		t.nodes.forget(n, 1)
		return 0, err
	}
	o.borrowed = true
	t.borrowed.Add(1)
	fh = t.Files.Add(&o.Handle)
	t.Files.Opened(fh, &gofuse.InHeader{})
	t.AttachMirror(fh, pathNode)
	t.dropPages(n)
	return fh, nil
}

// AttachMirror tells the tree node of its mirror, also after a handover or a crash.
func (t *FS) AttachMirror(fh, pathNode uint64) {
	if o := t.descriptor(fh); o != nil {
		o.node.changeMirrors(func(ids []uint64) []uint64 { return append(ids, pathNode) })
	}
}

// CloseMirror ends what OpenMirror has begun, unless the end of the mount has done that.
func (t *FS) CloseMirror(fh, pathNode uint64) {
	o := t.descriptor(fh)
	if o == nil {
		return
	}
	o.node.changeMirrors(func(ids []uint64) []uint64 {
		return slices.DeleteFunc(ids, func(id uint64) bool { return id == pathNode })
	})
	t.Files.Unrecord(&o.Handle)
	t.Files.Remove(fh)
	o.End()
}

// MirrorAttr answers a GETATTR of a mirror.
func (t *FS) MirrorAttr(cancel <-chan struct{}, h *openfile.Handle, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	return t.getAttr(cancel, h.Ops.(*openFile).node, in, out)
}

func (n *node) changeMirrors(change func([]uint64) []uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mirrors.Store(new(change(slices.Clone(n.mirrorIDs()))))
}

// mirrorIDs returns the path nodes that mirror n. It needs no lock.
func (n *node) mirrorIDs() []uint64 {
	if ids := n.mirrors.Load(); ids != nil {
		return *ids
	}
	return nil
}

// dropMirrors follows a change of a node's bytes, which the kernel applies to the node's own pages alone. io is not held.
func (t *FS) dropMirrors(n *node) {
	for _, id := range n.mirrorIDs() {
		t.Kernel.DropPages(id)
	}
}

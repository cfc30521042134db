package dispatch

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/attr"
)

// Kinds are those that answer for the nodes of a mount.
type Kinds struct {
	Paths   Paths
	Trees   Trees     // nil if trees are served by their paths
	Through Changer   // of path nodes; nil in a read-only mount
	Back    WriteBack // nil without Trees or Through
}

// Nodes answers the requests that read one kind of node. Here and below, methods without a comment are
// those of gofuse.RawFileSystem.
type Nodes interface {
	attributes
	// PathOf names a node in messages.
	PathOf(id uint64) string
	Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status
	Forget(id, count uint64)
	Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status)
	// Open is for reading alone.
	Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status
	OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status
	// ReadDir with plus is ReadDirPlus.
	ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList, plus bool) gofuse.Status
}

type attributes interface {
	GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status
	GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status)
	ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status)
	// Permissions returns the ACLs that go with the mode which the kernel has of a node.
	Permissions(id uint64) (attr.Permissions, gofuse.Status)
}

// Changer answers the requests that change a node, or the names in it.
type Changer interface {
	nameChanger
	Tmpfile(cancel <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status
	// OpenToWrite is Open with flags that write or truncate.
	OpenToWrite(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status
	SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status
	SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status
	RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status
	// SetACL makes a change of ACLs, and of the mode that goes with them.
	SetACL(in *gofuse.InHeader, c client.AttrChange) gofuse.Status
}

type nameChanger interface {
	Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status
	Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status
	Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status
	Symlink(cancel <-chan struct{}, in *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status
	Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status
	Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status
	Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status
	Rename(cancel <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status
}

// Paths answers for all nodes that Trees does not have, also for unknown ones.
type Paths interface {
	Nodes
	// ReadUnopened answers a READ in no-open mode, which has no handle.
	ReadUnopened(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status)
}

// Trees answers for the nodes that it has.
type Trees interface {
	Nodes
	Changer
	Has(id uint64) bool
	// Linking calls link, which gives one of them a name.
	Linking(id uint64, link func() gofuse.Status) gofuse.Status
	// ShowSpace corrects a statfs(2) by what is known of a node's under-store.
	ShowSpace(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status
}

// WriteBack changes the path nodes that it has.
type WriteBack interface {
	Changer
	Has(id uint64) bool
}

func (k *Kinds) inTree(id uint64) bool { return k.Trees != nil && k.Trees.Has(id) }

func (k *Kinds) kindOf(id uint64) Nodes {
	if k.inTree(id) {
		return k.Trees
	}
	return k.Paths
}

func (k *Kinds) changerOf(id uint64) Changer {
	switch {
	case k.inTree(id):
		return k.Trees
	case k.Back != nil && k.Back.Has(id):
		return k.Back
	default:
		return k.Through
	}
}

// PathOf returns the path of a node in the namespace, or "?" if it is not known.
func (k *Kinds) PathOf(id uint64) string { return k.kindOf(id).PathOf(id) }

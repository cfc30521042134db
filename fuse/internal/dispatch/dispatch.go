package dispatch

import (
	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/shared"
)

// dispatcher leaves some requests to go-fuse's default, ENOSYS. For Writev, go-fuse then calls Write.
type dispatcher struct {
	gofuse.RawFileSystem
	*shared.State
	Kinds
}

// New returns the file system that the kernel talks to.
func New(s *shared.State, k Kinds) gofuse.RawFileSystem {
	d := &dispatcher{gofuse.NewDefaultRawFileSystem(), s, k}
	if k.Through == nil {
		return readOnly{d}
	}
	return d
}

func (*dispatcher) String() string { return "millrace" }

// Access is answered by the kernel itself (default_permissions).
func (*dispatcher) Access(<-chan struct{}, *gofuse.AccessIn) gofuse.Status { return gofuse.OK }

// StatFs must not wait for long, since it also tells a mount that lives from one that is dead. Nobody
// knows what a bucket has left. So a writable mount has more space than any program asks for. A read-only
// one is full; its size is what the workers can cache, and never 0, for df would leave it out.
func (d *dispatcher) StatFs(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	const unit, space, names = 4096, 1 << 50, 1 << 31
	*out = gofuse.StatfsOut{Bsize: unit, Frsize: unit, NameLen: kernel.MaxNewName, Blocks: uint64(max(d.Client.CacheCapacity()/unit, 1))}
	if d.Look.Writes {
		out.Blocks, out.Bfree, out.Bavail, out.Files, out.Ffree = space/unit, space/unit, space/unit, names, names
	}
	if d.inTree(in.NodeId) {
		return d.Trees.ShowSpace(cancel, in, out)
	}
	return gofuse.OK
}

func (d *dispatcher) Forget(id, count uint64) { d.kindOf(id).Forget(id, count) }

func (d *dispatcher) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	return d.kindOf(in.NodeId).Lookup(cancel, in, name, out)
}

func (d *dispatcher) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	status := d.kindOf(in.NodeId).GetAttr(cancel, in, out)
	d.Look.Restrict(in.NodeId, &out.Attr)
	return status
}

func (d *dispatcher) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	return d.kindOf(in.NodeId).Readlink(cancel, in)
}

func (d *dispatcher) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	if kernel.Writes(in.Flags) {
		return d.opened(&in.InHeader, out, d.changerOf(in.NodeId).OpenToWrite(cancel, in, out))
	}
	return d.opened(&in.InHeader, out, d.kindOf(in.NodeId).Open(cancel, in, out))
}

// opened follows each request that opens a file.
func (d *dispatcher) opened(in *gofuse.InHeader, out *gofuse.OpenOut, status gofuse.Status) gofuse.Status {
	if status == gofuse.OK {
		d.Files.Opened(out.Fh, in)
	}
	return status
}

func (d *dispatcher) OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	return d.kindOf(in.NodeId).OpenDir(cancel, in, out)
}

func (d *dispatcher) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return d.kindOf(in.NodeId).ReadDir(cancel, in, out, false)
}

func (d *dispatcher) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return d.kindOf(in.NodeId).ReadDir(cancel, in, out, true)
}

// FsyncDir has nothing to do: a change of names is stored when it returns.
func (*dispatcher) FsyncDir(<-chan struct{}, *gofuse.FsyncIn) gofuse.Status { return gofuse.OK }

func (d *dispatcher) ReleaseDir(in *gofuse.ReleaseIn) { d.Dirs.Release(in.Fh) }

func (d *dispatcher) SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	status := d.changerOf(in.NodeId).SetAttr(cancel, in, out)
	d.Look.Restrict(in.NodeId, &out.Attr)
	return status
}

func (d *dispatcher) Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	return d.opened(&in.InHeader, &out.OpenOut, d.changerOf(in.NodeId).Create(cancel, in, name, out))
}

func (d *dispatcher) Tmpfile(cancel <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status {
	return d.opened(&in.InHeader, &out.OpenOut, d.changerOf(in.NodeId).Tmpfile(cancel, in, out))
}

func (d *dispatcher) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return d.changerOf(in.NodeId).Mknod(cancel, in, name, out)
}

func (d *dispatcher) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return d.changerOf(in.NodeId).Mkdir(cancel, in, name, out)
}

func (d *dispatcher) Symlink(cancel <-chan struct{}, in *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	return d.changerOf(in.NodeId).Symlink(cancel, in, target, name, out)
}

func (d *dispatcher) Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	link := func() gofuse.Status { return d.changerOf(in.NodeId).Link(cancel, in, name, out) }
	if d.inTree(in.Oldnodeid) {
		return d.Trees.Linking(in.Oldnodeid, link)
	}
	return link()
}

func (d *dispatcher) Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	return d.changerOf(in.NodeId).Unlink(cancel, in, name)
}

func (d *dispatcher) Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	return d.changerOf(in.NodeId).Rmdir(cancel, in, name)
}

func (d *dispatcher) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	if d.inTree(in.NodeId) != d.inTree(in.Newdir) {
		return gofuse.EXDEV
	}
	return d.changerOf(in.NodeId).Rename(cancel, in, oldName, newName)
}

package inflight

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
)

// wrapper lets the requests pass that never wait for the cluster.
type wrapper struct {
	gofuse.RawFileSystem
	*Calls

	isLocked func(handle uint64) bool
}

func exclusiveIf(locked bool) order {
	if locked {
		return exclusive
	}
	return unordered
}

func (w wrapper) closeOrder(handle uint64) order {
	if w.killable && w.isLocked(handle) {
		return unlocking
	}
	return closing
}

func lockOrder(in *gofuse.LkIn) order {
	if in.Lk.Typ == syscall.F_UNLCK {
		return unlocking
	}
	return locking
}

func (w wrapper) forget(out *gofuse.EntryOut) {
	if out.NodeId != 0 {
		w.Forget(out.NodeId, 1)
	}
}

func (w wrapper) release(node, handle uint64) {
	w.RawFileSystem.Release(nil, &gofuse.ReleaseIn{NodeId: node, Fh: handle})
}

func (w wrapper) Forget(node, count uint64) {
	w.deferred(closing, node, func() { w.RawFileSystem.Forget(node, count) })
}

func (w wrapper) Release(_ <-chan struct{}, in *gofuse.ReleaseIn) {
	w.enter()
	defer w.gate.Leave()
	own := *in
	w.deferred(w.closeOrder(in.Fh), in.NodeId, func() { w.RawFileSystem.Release(nil, &own) })
}

func (w wrapper) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	return w.do(newCall(shared, cancel, in), func() gofuse.Status { return w.RawFileSystem.Lookup(cancel, in, name, out) },
		func() { w.forget(out) })
}

func (w wrapper) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	return w.do(newCall(unordered, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.GetAttr(cancel, in, out) })
}

func (w wrapper) SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.SetAttr(cancel, in, out) })
}

func (w wrapper) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Mknod(cancel, in, name, out) },
		func() { w.forget(out) })
}

func (w wrapper) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Mkdir(cancel, in, name, out) },
		func() { w.forget(out) })
}

func (w wrapper) Symlink(cancel <-chan struct{}, in *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	return w.do(newCall(exclusive, cancel, in), func() gofuse.Status { return w.RawFileSystem.Symlink(cancel, in, target, name, out) },
		func() { w.forget(out) })
}

func (w wrapper) Link(cancel <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader).and(in.Oldnodeid), func() gofuse.Status { return w.RawFileSystem.Link(cancel, in, name, out) },
		func() { w.forget(out) })
}

func (w wrapper) Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	w.doubt(in, in.NodeId, name)
	return w.do(newCall(exclusive, cancel, in), func() gofuse.Status { return w.RawFileSystem.Unlink(cancel, in, name) })
}

func (w wrapper) Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	w.doubt(in, in.NodeId, name)
	return w.do(newCall(exclusive, cancel, in), func() gofuse.Status { return w.RawFileSystem.Rmdir(cancel, in, name) })
}

func (w wrapper) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, from, to string) gofuse.Status {
	w.doubt(&in.InHeader, in.NodeId, from)
	w.doubt(&in.InHeader, in.Newdir, to)
	return w.do(newCall(exclusive, cancel, &in.InHeader).and(in.Newdir), func() gofuse.Status { return w.RawFileSystem.Rename(cancel, in, from, to) })
}

func (w wrapper) Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	w.reopen(&in.InHeader)
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Create(cancel, in, name, out) },
		func() { w.release(out.NodeId, out.Fh) }, func() { w.forget(&out.EntryOut) })
}

func (w wrapper) Tmpfile(cancel <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status {
	w.reopen(&in.InHeader)
	return w.do(newCall(unordered, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Tmpfile(cancel, in, out) },
		func() { w.release(out.NodeId, out.Fh) }, func() { w.forget(&out.EntryOut) })
}

func (w wrapper) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	w.reopen(&in.InHeader)
	return w.do(newCall(exclusiveIf(in.Flags&syscall.O_TRUNC != 0), cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Open(cancel, in, out) },
		func() { w.release(in.NodeId, out.Fh) })
}

func (w wrapper) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (result gofuse.ReadResult, status gofuse.Status) {
	status = w.do(newCall(unordered, cancel, &in.InHeader), func() gofuse.Status {
		result, status = w.RawFileSystem.Read(cancel, in, buf)
		return status
	})
	return result, status
}

func (w wrapper) Write(cancel <-chan struct{}, in *gofuse.WriteIn, data []byte) (n uint32, status gofuse.Status) {
	status = w.do(newCall(exclusiveIf(in.WriteFlags&gofuse.WRITE_CACHE == 0), cancel, &in.InHeader), func() gofuse.Status {
		n, status = w.RawFileSystem.Write(cancel, in, data)
		return status
	})
	return n, status
}

func (w wrapper) CopyFileRange(cancel <-chan struct{}, in *gofuse.CopyFileRangeIn) (n uint32, status gofuse.Status) {
	status = w.do(newCall(exclusive, cancel, &in.InHeader).and(in.NodeIdOut), func() gofuse.Status {
		n, status = w.RawFileSystem.CopyFileRange(cancel, in)
		return status
	})
	return n, status
}

func (w wrapper) Fallocate(cancel <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Fallocate(cancel, in) })
}

func (w wrapper) Lseek(cancel <-chan struct{}, in *gofuse.LseekIn, out *gofuse.LseekOut) gofuse.Status {
	return w.do(newCall(unordered, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Lseek(cancel, in, out) })
}

func (w wrapper) Fsync(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Fsync(cancel, in) })
}

func (w wrapper) Flush(cancel <-chan struct{}, in *gofuse.FlushIn) gofuse.Status {
	return w.do(newCall(w.closeOrder(in.Fh), cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.Flush(cancel, in) })
}

func (w wrapper) GetLk(cancel <-chan struct{}, in *gofuse.LkIn, out *gofuse.LkOut) gofuse.Status {
	return w.do(newCall(unordered, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.GetLk(cancel, in, out) })
}

func (w wrapper) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	return w.do(newCall(lockOrder(in), cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.SetLk(cancel, in) })
}

func (w wrapper) OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	return w.do(newCall(unordered, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.OpenDir(cancel, in, out) },
		func() { w.RawFileSystem.ReleaseDir(&gofuse.ReleaseIn{Fh: out.Fh}) })
}

func (w wrapper) StatFs(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	return w.do(newCall(unordered, cancel, in), func() gofuse.Status { return w.RawFileSystem.StatFs(cancel, in, out) })
}

func (w wrapper) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (n uint32, status gofuse.Status) {
	status = w.do(newCall(unordered, cancel, in), func() gofuse.Status {
		n, status = w.RawFileSystem.GetXAttr(cancel, in, name, dest)
		return status
	})
	return n, status
}

func (w wrapper) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (n uint32, status gofuse.Status) {
	status = w.do(newCall(unordered, cancel, in), func() gofuse.Status {
		n, status = w.RawFileSystem.ListXAttr(cancel, in, dest)
		return status
	})
	return n, status
}

func (w wrapper) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, name string, value []byte) gofuse.Status {
	return w.do(newCall(exclusive, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.SetXAttr(cancel, in, name, value) })
}

func (w wrapper) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	return w.do(newCall(exclusive, cancel, in), func() gofuse.Status { return w.RawFileSystem.RemoveXAttr(cancel, in, name) })
}

func (w wrapper) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return w.do(newCall(shared, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.ReadDir(cancel, in, out) })
}

func (w wrapper) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	return w.do(newCall(shared, cancel, &in.InHeader), func() gofuse.Status { return w.RawFileSystem.ReadDirPlus(cancel, in, out) })
}

func (w wrapper) ReleaseDir(in *gofuse.ReleaseIn) {
	w.enter()
	defer w.gate.Leave()
	own := *in
	w.deferred(closing, in.NodeId, func() { w.RawFileSystem.ReleaseDir(&own) })
}

func (w wrapper) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) (target []byte, status gofuse.Status) {
	status = w.do(newCall(unordered, cancel, in), func() gofuse.Status {
		target, status = w.RawFileSystem.Readlink(cancel, in)
		return status
	})
	return target, status
}

package optrace

import (
	"path"
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/internal/tracing"
)

// Operations returns the names that requests of the kernel have in events and metrics.
func Operations() []string {
	return []string{
		"lookup", "getattr", "setattr", "open", "create", "read", "write", "flush", "fsync", "fallocate", "release",
		"opendir", "readdir", "mkdir", "rmdir", "unlink", "rename", "symlink", "readlink",
		"getxattr", "listxattr", "setxattr", "removexattr", "statfs",
	}
}

// Lookup implements gofuse.RawFileSystem.
func (o *Observer) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	v := o.begin("lookup", cancel, in, name)
	status := o.RawFileSystem.Lookup(cancel, in, name, out)
	if status == gofuse.OK && out.NodeId == 0 { // a missing name that the kernel may remember
		v.end(gofuse.ENOENT)
		return status
	}
	return v.end(status)
}

// Open implements gofuse.RawFileSystem.
func (o *Observer) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	v := o.begin("open", cancel, &in.InHeader, "")
	status := o.RawFileSystem.Open(cancel, in, out)
	if status == gofuse.OK && out.OpenFlags&gofuse.FOPEN_PASSTHROUGH != 0 {
		v.span.Note(tracing.Passthrough)
	}
	return v.end(status)
}

// Read implements gofuse.RawFileSystem.
func (o *Observer) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	v := o.begin("read", cancel, &in.InHeader, "")
	result, status := o.RawFileSystem.Read(cancel, in, buf)
	length := 0
	if result != nil {
		length = result.Size()
	}
	v.bytes(in.Offset, int64(length))
	return result, v.end(status)
}

// Write implements gofuse.RawFileSystem.
func (o *Observer) Write(cancel <-chan struct{}, in *gofuse.WriteIn, data []byte) (uint32, gofuse.Status) {
	v := o.begin("write", cancel, &in.InHeader, "")
	n, status := o.RawFileSystem.Write(cancel, in, data)
	v.bytes(in.Offset, int64(n))
	return n, v.end(status)
}

// Release implements gofuse.RawFileSystem.
func (o *Observer) Release(cancel <-chan struct{}, in *gofuse.ReleaseIn) {
	v := o.begin("release", cancel, &in.InHeader, "")
	o.RawFileSystem.Release(cancel, in)
	v.end(gofuse.OK)
}

// Rename implements gofuse.RawFileSystem.
func (o *Observer) Rename(cancel <-chan struct{}, in *gofuse.RenameIn, from, to string) gofuse.Status {
	v := o.begin("rename", cancel, &in.InHeader, from)
	if v.event != nil {
		v.event.To = path.Join(o.pathOf(in.Newdir), to)
	}
	return v.end(o.RawFileSystem.Rename(cancel, in, from, to))
}

// Readlink implements gofuse.RawFileSystem.
func (o *Observer) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	v := o.begin("readlink", cancel, in, "")
	target, status := o.RawFileSystem.Readlink(cancel, in)
	return target, v.end(status)
}

// GetXAttr implements gofuse.RawFileSystem.
func (o *Observer) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, attr string, dest []byte) (uint32, gofuse.Status) {
	if socket := o.subscribers.socket; attr == socketXattr && socket != "" {
		if len(dest) < len(socket) {
			return uint32(len(socket)), gofuse.ERANGE
		}
		return uint32(copy(dest, socket)), gofuse.OK
	}
	if attr == "security.capability" || strings.HasPrefix(attr, "system.posix_acl_") { // the kernel's own questions
		return o.RawFileSystem.GetXAttr(cancel, in, attr, dest)
	}
	v := o.begin("getxattr", cancel, in, "")
	n, status := o.RawFileSystem.GetXAttr(cancel, in, attr, dest)
	return n, v.end(status)
}

// ListXAttr implements gofuse.RawFileSystem.
func (o *Observer) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	v := o.begin("listxattr", cancel, in, "")
	n, status := o.RawFileSystem.ListXAttr(cancel, in, dest)
	return n, v.end(status)
}

// GetAttr implements gofuse.RawFileSystem.
func (o *Observer) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	v := o.begin("getattr", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.GetAttr(cancel, in, out))
}

// SetAttr implements gofuse.RawFileSystem.
func (o *Observer) SetAttr(cancel <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	v := o.begin("setattr", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.SetAttr(cancel, in, out))
}

// Create implements gofuse.RawFileSystem.
func (o *Observer) Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	v := o.begin("create", cancel, &in.InHeader, name)
	return v.end(o.RawFileSystem.Create(cancel, in, name, out))
}

// Mknod implements gofuse.RawFileSystem.
func (o *Observer) Mknod(cancel <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	v := o.begin("create", cancel, &in.InHeader, name)
	return v.end(o.RawFileSystem.Mknod(cancel, in, name, out))
}

// Flush implements gofuse.RawFileSystem.
func (o *Observer) Flush(cancel <-chan struct{}, in *gofuse.FlushIn) gofuse.Status {
	v := o.begin("flush", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.Flush(cancel, in))
}

// Fsync implements gofuse.RawFileSystem.
func (o *Observer) Fsync(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	v := o.begin("fsync", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.Fsync(cancel, in))
}

// Fallocate implements gofuse.RawFileSystem.
func (o *Observer) Fallocate(cancel <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	v := o.begin("fallocate", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.Fallocate(cancel, in))
}

// Mkdir implements gofuse.RawFileSystem.
func (o *Observer) Mkdir(cancel <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	v := o.begin("mkdir", cancel, &in.InHeader, name)
	return v.end(o.RawFileSystem.Mkdir(cancel, in, name, out))
}

// Unlink implements gofuse.RawFileSystem.
func (o *Observer) Unlink(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	v := o.begin("unlink", cancel, in, name)
	return v.end(o.RawFileSystem.Unlink(cancel, in, name))
}

// Rmdir implements gofuse.RawFileSystem.
func (o *Observer) Rmdir(cancel <-chan struct{}, in *gofuse.InHeader, name string) gofuse.Status {
	v := o.begin("rmdir", cancel, in, name)
	return v.end(o.RawFileSystem.Rmdir(cancel, in, name))
}

// Symlink implements gofuse.RawFileSystem.
func (o *Observer) Symlink(cancel <-chan struct{}, in *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	v := o.begin("symlink", cancel, in, name)
	return v.end(o.RawFileSystem.Symlink(cancel, in, target, name, out))
}

// OpenDir implements gofuse.RawFileSystem.
func (o *Observer) OpenDir(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	v := o.begin("opendir", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.OpenDir(cancel, in, out))
}

// ReadDir implements gofuse.RawFileSystem.
func (o *Observer) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	v := o.begin("readdir", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.ReadDir(cancel, in, out))
}

// ReadDirPlus implements gofuse.RawFileSystem.
func (o *Observer) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	v := o.begin("readdir", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.ReadDirPlus(cancel, in, out))
}

// SetXAttr implements gofuse.RawFileSystem.
func (o *Observer) SetXAttr(cancel <-chan struct{}, in *gofuse.SetXAttrIn, attr string, data []byte) gofuse.Status {
	v := o.begin("setxattr", cancel, &in.InHeader, "")
	return v.end(o.RawFileSystem.SetXAttr(cancel, in, attr, data))
}

// RemoveXAttr implements gofuse.RawFileSystem.
func (o *Observer) RemoveXAttr(cancel <-chan struct{}, in *gofuse.InHeader, attr string) gofuse.Status {
	v := o.begin("removexattr", cancel, in, "")
	return v.end(o.RawFileSystem.RemoveXAttr(cancel, in, attr))
}

// StatFs implements gofuse.RawFileSystem.
func (o *Observer) StatFs(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	v := o.begin("statfs", cancel, in, "")
	return v.end(o.RawFileSystem.StatFs(cancel, in, out))
}

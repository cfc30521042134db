package pathfs

import (
	"cmp"
	"context"
	"path"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/packtime"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/attr"
)

// with returns the version as it looks after a change of attributes at that time.
func (v version) with(c client.AttrChange, at time.Time) version {
	if c.MTime != nil {
		v.mtime = packtime.StampOf(*c.MTime)
	}
	if v.Attr == nil && c.Mode != nil { // an object, whose bucket's attribute index is going to keep it
		v.Attr = &client.Attr{Indexed: true}
	}
	if a := v.Attr; a != nil {
		v.Attr = new(*a)
		if a.Indexed && c.Mode != nil {
			v.Attr.Unset &^= attr.UnsetMode
		}
		if a.Indexed && c.UID != nil && c.GID != nil {
			v.Attr.Unset &^= attr.UnsetUID | attr.UnsetGID
		}
		v.Attr.UID, v.Attr.GID, v.Attr.ATime, v.Attr.CTime = *cmp.Or(c.UID, &a.UID), *cmp.Or(c.GID, &a.GID), *cmp.Or(c.ATime, &a.ATime), at
		v.Attr.Apply(c)
	}
	return v
}

func (f *FS) fillAttr(a *gofuse.Attr, n *node, v shown) {
	if v.draft != nil {
		v.version = v.draft.shows()
	} else if !n.removed.Load() {
		v.ino = f.Numbers.Of(v.ino)
	}
	if n.dir && v.Writable {
		v.version = f.touched.show(n.path(), v.version)
	}
	// Of a directory, one link says that the number of subdirectories is unknown.
	*a = gofuse.Attr{
		Ino: v.ino, Size: uint64(v.size), Blocks: uint64(v.size+fileattr.StatBlock-1) / fileattr.StatBlock,
		Mode: f.Look.Permissions(n.dir, v.Traits).StatMode(), Nlink: 1, Blksize: fileattr.IOSize, Owner: f.Look.Owner(v.Attr),
	}
	switch {
	case n.dir:
		a.Size, a.Blocks, a.Blksize = 0, 0, 4096
	case n.link:
		a.Mode, a.Size = fileattr.TypeLink|0o777, uint64(len(v.Attr.Link))
	}
	if inode := v.Inode(); inode != nil && v.Back && !n.dir && v.draft == nil && f.trees != nil { // as its tree node
		a.Ino, a.Nlink = f.Numbers.Of(inode.Number), inode.Links
	}
	if n.removed.Load() {
		a.Nlink = 0
	}
	mtime := shownTime(v.mtime)
	atime, ctime := mtime, mtime
	if v.Attr != nil {
		atime, ctime = cmp.Or(v.Attr.ATime, mtime), cmp.Or(v.Attr.CTime, mtime)
	}
	a.SetTimes(&atime, &mtime, &ctime)
}

// Readlink implements dispatch.Nodes.
func (f *FS) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	defer f.steady(in.NodeId).Unlock()
	n := f.table.get(in.NodeId)
	switch {
	case n == nil:
		return nil, kernel.Retry
	case !n.link:
		return nil, gofuse.EINVAL
	}
	if n.removed.Load() || !f.Entries.Outdated(n.path(), false, f.table.checkedAt(n)) {
		v, _ := f.table.state(n)
		return f.Links.Read(in.Pid, v.Attr), gofuse.OK
	}
	// The kernel may still have the name, and asks for nothing else when it follows a link.
	ctx := f.Req.Context(cancel, in.Pid)
	defer ctx.End()
	switch e, _, status := f.present(ctx, n.path()); {
	case status != gofuse.OK:
		return nil, status
	case e == nil || !e.IsLink():
		return nil, kernel.Retry
	default:
		return f.Links.Read(in.Pid, e.Attr), gofuse.OK
	}
}

// timeless is shown for what has no time, so that it is the same on every host and after
// every mount. It is late enough for a ZIP archive in any time zone.
const timeless packtime.Stamp = 315_619_200 * packtime.Stamp(time.Second) // 1980-01-02 00:00 UTC

// shownTime returns the time that programs see for a stamp.
func shownTime(s packtime.Stamp) time.Time {
	if s == packtime.NoStamp {
		s = timeless
	}
	return s.Time()
}

// GetAttr implements dispatch.Nodes.
func (f *FS) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := f.table.get(in.NodeId)
	if n == nil {
		return kernel.Retry
	}
	o, _ := f.opens.current(n)
	if mirrored, ok := f.mirrored(o); ok {
		return f.trees.MirrorAttr(cancel, mirrored, in, out)
	}
	status := f.getAttr(cancel, n, in, out)
	switch {
	case status == gofuse.ENOENT && f.Look.Writes && !n.dir && !f.Retries.IsRepeated(in.Pid, n.path()):
		return kernel.Retry // the kernel may still have the name, and would fail an open with O_CREAT
	case status == gofuse.OK && f.Back != nil:
		f.trees.ShowBorrowed(out)
	}
	return status
}

func (f *FS) getAttr(cancel <-chan struct{}, n *node, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	defer f.lockPath(pathlock.Read, target{node: n}).Unlock()
	if v, _ := f.table.state(n); v.draft != nil && v.draft.lost {
		return openfile.LostAttr(in)
	} else if v.draft != nil || n.removed.Load() {
		f.fillAttr(&out.Attr, n, v)
		return gofuse.OK
	}
	if in.Flags()&gofuse.FUSE_GETATTR_FH != 0 {
		if o, ok := f.opened(in.Fh()); ok && o.opening.gone.Load() {
			return gofuse.Status(syscall.ESTALE)
		}
	}
	if n.dir {
		valid, status := f.checkDir(cancel, in.Pid, n)
		if status != gofuse.OK {
			return status
		}
		v, _ := f.table.state(n)
		if f.constant(n, v) {
			f.fillAttr(&out.Attr, n, v)
			out.SetTimeout(valid)
			return gofuse.OK
		}
	}
	ctx := f.Req.Context(cancel, in.Pid)
	defer ctx.End()
	valid, status := f.follow(ctx, n)
	if status != gofuse.OK {
		return status
	}
	v, _ := f.table.state(n)
	f.fillAttr(&out.Attr, n, v)
	if v.draft == nil {
		out.SetTimeout(f.table.attrTimeout(n, valid))
	}
	return gofuse.OK
}

// checkDir says whether a directory is still there, as far as the mount has heard. After a
// invalidation it has the node show the masters' time. valid is for attributes that are constant.
func (f *FS) checkDir(cancel <-chan struct{}, pid uint32, n *node) (valid time.Duration, status gofuse.Status) {
	if !f.Entries.Outdated(n.path(), true, f.table.checkedAt(n)) {
		if a, known := f.Entries.Get(n.path()); known && a.Entry == nil && n.id != kernel.RootID && !f.Entries.Overtaken(n.path(), &a) {
			return 0, gofuse.ENOENT
		}
		return dirTimeout, gofuse.OK
	}
	ctx := f.Req.Context(cancel, pid)
	defer ctx.End()
	e, asked, status := f.present(ctx, n.path())
	switch {
	case status != gofuse.OK:
		return outageTimeout, gofuse.OK // what is cached below it stays within reach
	case n.id == kernel.RootID && (e == nil || !e.Dir): // the mount outlives what its root was
		return dirTimeout, gofuse.OK
	case e == nil:
		return 0, gofuse.ENOENT
	case !e.Dir:
		return 0, kernel.Retry
	}
	f.table.turn(n, e, asked)
	if f.Entries.Outdated(n.path(), true, asked) {
		return outageTimeout, gofuse.OK
	}
	return dirTimeout, gofuse.OK
}

// constant reports whether the attributes of a directory change only with an invalidation. Others
// are asked for as those of a file.
func (f *FS) constant(n *node, v shown) bool {
	if n.id == kernel.RootID {
		return !f.Look.Writes && !v.Attr.IsKept()
	}
	return v.mtime == packtime.NoStamp
}

// follow has a node that nobody has open show what its path has now, and returns
// how long its attributes are valid. The kernel asks only where it has no name to
// look up, or after an invalidation: for a file that is bind-mounted by itself, or that is open for long, and for
// the directory that a program works in.
func (f *FS) follow(ctx context.Context, n *node) (valid time.Duration, status gofuse.Status) {
	if f.table.stays(n) {
		return fileTimeout, gofuse.OK
	}
	v, idle := f.table.state(n)
	switch {
	case v.shared:
		return 0, gofuse.OK
	case !idle:
		return kernel.AttrGrace, gofuse.OK
	}
	// After the invalidation of a tree, one listing answers for all files of the directory.
	if a, known := f.Entries.Peek(n.path()); known && n.path() != f.table.root.path() && f.Entries.Overtaken(n.path(), &a) {
		f.Entries.CountMiss(path.Dir(n.path()), time.Now())
	}
	e, asked, status := f.present(ctx, n.path())
	switch {
	case status != gofuse.OK && n.dir:
		return outageTimeout, gofuse.OK // with the time that it had
	case status != gofuse.OK:
		return 0, status
	case e != nil && e.Dir != n.dir && f.Entries.Outdated(n.path(), n.dir, f.table.checkedAt(n)):
		return 0, kernel.Retry // the kernel still has the name
	case e == nil || e.Dir != n.dir:
		return 0, gofuse.ENOENT
	}
	f.table.turn(n, e, asked)
	return max(time.Until(e.ValidUntil), 0) + kernel.AttrGrace, gofuse.OK
}

// Permissions implements dispatch.Nodes.
func (f *FS) Permissions(id uint64) (attr.Permissions, gofuse.Status) {
	n := f.table.get(id)
	if n == nil {
		return attr.Permissions{}, kernel.Retry
	}
	v, _ := f.table.state(n)
	if v.draft != nil {
		v.version = v.draft.shows()
	}
	return f.Look.Permissions(n.dir, v.Traits), gofuse.OK
}

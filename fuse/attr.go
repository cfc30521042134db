package fuse

import (
	"cmp"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/packtime"
	"millrace/internal/attr"
)

// traits are what a writable under-store says of a name.
type traits struct {
	attr     *client.Attr // nil if it keeps none; never changed in place
	writable bool
	strict   bool // attributes that it cannot keep are refused
	back     bool // it has write-back
}

// inode returns nil unless a tree holds the name.
func (t traits) inode() *client.Inode {
	if t.attr == nil {
		return nil
	}
	return t.attr.Inode
}

func traitsOf(e *client.Entry) traits {
	return traits{attr: e.Attr, writable: e.Writable, strict: e.StrictAttr, back: e.WriteBack}
}

// permissionBits are those of a mode that chmod(2) sets.
const permissionBits = 0o7777

// typeOf returns the type bits of an entry's mode.
func typeOf(e *client.Entry) uint32 {
	switch {
	case e.Dir:
		return typeDir
	case e.IsLink():
		return typeLink
	default:
		return typeFile
	}
}

// with returns the version as it looks after a change of attributes at that time.
func (v version) with(c client.AttrChange, at time.Time) version {
	if c.MTime != nil {
		v.mtime = packtime.StampOf(*c.MTime)
	}
	if a := v.attr; a != nil {
		v.attr = new(*a)
		v.attr.UID, v.attr.GID, v.attr.ATime, v.attr.CTime = *cmp.Or(c.UID, &a.UID), *cmp.Or(c.GID, &a.GID), *cmp.Or(c.ATime, &a.ATime), at
		v.attr.Apply(c)
	}
	return v
}

func (f *fsys) fillAttr(a *gofuse.Attr, n *node, v shown) {
	if v.draft != nil {
		v.version = v.draft.shows()
	} else if !n.removed.Load() {
		v.ino = f.numbers.of(v.ino)
	}
	if n.dir && v.writable {
		v.version = f.touched.show(n.path(), v.version)
	}
	// Of a directory, one link says that the number of subdirectories is unknown.
	*a = gofuse.Attr{
		Ino: v.ino, Size: uint64(v.size), Blocks: uint64(v.size+statBlock-1) / statBlock,
		Mode: f.look.permissions(n.dir, v.traits).StatMode(), Nlink: 1, Blksize: ioSize, Owner: f.look.owner(v.attr),
	}
	switch {
	case n.dir:
		a.Size, a.Blocks, a.Blksize = 0, 0, 4096
	case n.link:
		a.Mode, a.Size = typeLink|0o777, uint64(len(v.attr.Link))
	}
	if inode := v.inode(); inode != nil && v.back && !n.dir && v.draft == nil && f.trees != nil { // as its tree node
		a.Ino, a.Nlink = f.numbers.of(inode.Number), inode.Links
	}
	if n.removed.Load() {
		a.Nlink = 0
	}
	mtime := shownTime(v.mtime)
	atime, ctime := mtime, mtime
	if v.attr != nil {
		atime, ctime = cmp.Or(v.attr.ATime, mtime), cmp.Or(v.attr.CTime, mtime)
	}
	a.SetTimes(&atime, &mtime, &ctime)
}

// mode returns that of a file or directory, with the type bits.
func (l *look) mode(dir bool, t traits) uint32 {
	mode, set := l.fileMode, l.fileModeSet
	if dir {
		mode, set = l.dirMode, l.dirModeSet
	}
	switch {
	case set:
	case t.attr.Has(attr.UnsetMode):
		mode = mode&^permissionBits | t.attr.Mode&permissionBits
	case t.writable && l.writes:
		mode |= l.writeBits
	}
	return mode
}

// permissions is mode with the ACLs, if the mount has them.
func (l *look) permissions(dir bool, t traits) attr.Permissions {
	p := attr.Permissions{Mode: l.mode(dir, t)}
	if l.acls && t.attr != nil {
		p.ACL, p.DefaultACL = t.attr.ACL, t.attr.DefaultACL
	}
	return p
}

// isPlain reports whether a mode, with its type bits, and an owner are as good as those shown for objects.
func (l *look) isPlain(mode uint32, owner gofuse.Owner) bool {
	writable := traits{writable: true}
	return owner == l.owner(nil) && (mode == typeFile|0o644 || mode == typeDir|0o755 || mode == l.mode(false, writable) || mode == l.mode(true, writable))
}

// owner returns who a name belongs to. a may be nil.
func (l *look) owner(a *client.Attr) gofuse.Owner {
	o := gofuse.Owner{Uid: l.uid, Gid: l.gid}
	if a.Has(attr.UnsetUID) && !l.uidSet {
		o.Uid = a.UID
	}
	if a.Has(attr.UnsetGID) && !l.gidSet {
		o.Gid = a.GID
	}
	return o
}

func (f *fsys) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	n := f.table.get(in.NodeId)
	switch {
	case n == nil:
		return nil, again
	case !n.link:
		return nil, gofuse.EINVAL
	}
	if n.removed.Load() || !f.entries.Outdated(n.path(), false, f.table.checkedAt(n)) {
		v, _ := f.table.state(n)
		return f.links.read(in.Pid, v.attr), gofuse.OK
	}
	// The kernel may still have the name, and asks for nothing else when it follows a link.
	ctx := f.req.context(cancel, in.Pid)
	defer ctx.end()
	switch e, _, status := f.present(ctx, n.path()); {
	case status != gofuse.OK:
		return nil, status
	case e == nil || !e.IsLink():
		return nil, again
	default:
		return f.links.read(in.Pid, e.Attr), gofuse.OK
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

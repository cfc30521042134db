package fileattr

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/attr"
)

// Traits are what an under-store says of a name.
type Traits struct {
	Attr     *client.Attr // nil if it keeps none; never changed in place
	Writable bool
	Strict   bool // attributes that it cannot keep are refused
	Back     bool // it has write-back
}

// Inode returns nil unless a tree holds the name.
func (t Traits) Inode() *client.Inode {
	if t.Attr == nil {
		return nil
	}
	return t.Attr.Inode
}

// TraitsOf returns those of an entry.
func TraitsOf(e *client.Entry) Traits {
	return Traits{Attr: e.Attr, Writable: e.Writable, Strict: e.StrictAttr, Back: e.WriteBack}
}

// Look is what all nodes of a mount have in common.
type Look struct {
	UID, GID          uint32
	FileMode, DirMode uint32 // with the type bits
	WriteBits         uint32 // added to modes that are not set, where writing is possible
	// Which of them the configuration sets. They hide what an under-store keeps.
	UIDSet, GIDSet, FileModeSet, DirModeSet bool
	Writes                                  bool // the mount is not read-only
	ACLs                                    bool // the kernel enforces them
	// Sole says that the mount serves one user, who is not root. What a read-only file system has is then shown as
	// that user's, since the cluster decides what they may read.
	Sole bool
	// PrivateTo, unless it is 0, is the only user beside root who may enter the mount.
	PrivateTo uint32
}

// Restrict applies PrivateTo to the attributes of a node. FUSE admits either one user or all, so such a
// mount admits all, and its root shows as that user's directory that is closed to others. The kernel
// checks that for every path, also where it answers from its caches.
func (l *Look) Restrict(node uint64, a *gofuse.Attr) {
	if node == gofuse.FUSE_ROOT_ID && l.PrivateTo != 0 {
		a.Uid, a.Mode = l.PrivateTo, a.Mode&^0o077
	}
}

// mode returns that of a file or directory, with the type bits.
func (l *Look) mode(dir bool, t Traits) uint32 {
	mode, set := l.FileMode, l.FileModeSet
	if dir {
		mode, set = l.DirMode, l.DirModeSet
	}
	switch {
	case set:
	case t.Attr.Has(attr.UnsetMode):
		mode = mode&^PermissionBits | t.Attr.Mode&PermissionBits
	case t.Writable && l.Writes:
		mode |= l.WriteBits
	}
	return mode
}

// Permissions is mode with the ACLs, if the mount has them.
func (l *Look) Permissions(dir bool, t Traits) attr.Permissions {
	p := attr.Permissions{Mode: l.mode(dir, t)}
	if l.ACLs && t.Attr != nil {
		p.ACL, p.DefaultACL = t.Attr.ACL, t.Attr.DefaultACL
	}
	if t.Attr == nil || !t.Attr.ReadOnly {
		return p
	}
	if hidden := 0o555 &^ l.DirMode; hidden != 0 && !l.DirModeSet && !l.FileModeSet { // the umask closes it further
		p = attr.Permissions{Mode: p.Mode &^ hidden}
	}
	if l.Sole && !dir {
		p.Mode &^= syscall.S_ISUID | syscall.S_ISGID
	}
	return p
}

// IsPlain reports whether a mode, with its type bits, and an owner are as good as those shown for objects.
func (l *Look) IsPlain(mode uint32, owner gofuse.Owner) bool {
	writable := Traits{Writable: true}
	return owner == l.Owner(nil) && (mode == TypeFile|0o644 || mode == TypeDir|0o755 || mode == l.mode(false, writable) || mode == l.mode(true, writable))
}

// Owner returns who a name belongs to. a may be nil.
func (l *Look) Owner(a *client.Attr) gofuse.Owner {
	o := gofuse.Owner{Uid: l.UID, Gid: l.GID}
	if a != nil && a.ReadOnly && l.Sole {
		return o
	}
	if a.Has(attr.UnsetUID) && !l.UIDSet {
		o.Uid = a.UID
	}
	if a.Has(attr.UnsetGID) && !l.GIDSet {
		o.Gid = a.GID
	}
	return o
}

// Package attr owns the attributes that a file system keeps beside a file's bytes, and
// changes of them. They are plain values, which are not changed once they are shared.
//
// Invariant: a mode that stands beside an ACL grants nobody more than that does. So whoever knows no
// ACLs, be it an earlier release, a protocol or an under-store, opens nothing by ignoring them.
package attr

import (
	"cmp"
	"maps"
	"math"
	"time"
)

// MaxLink is the length of the longest target of a symbolic link, as in Linux.
const MaxLink = 4095

// Attr is the mode and owner of a file, directory or symbolic link.
type Attr struct {
	Mode     uint32 // the lower twelve bits; see also Permissions.StatMode
	UID, GID uint32
	Trust    Trust     // of a symbolic link; only masters know it
	ATime    time.Time // zero if unknown
	CTime    time.Time // zero if unknown
	// ACL is empty if Mode says it all. DefaultACL is what a directory passes on.
	ACL, DefaultACL ACL
	// Link is the target of a symbolic link, and else empty.
	Link string
	// Followed says that the entry of this link describes what it leads to. Otherwise it has no bytes.
	Followed bool
	// Via is the target of a symbolic link in a read-only directory, which shows as what it leads to. Link is empty then.
	Via            string
	ViaUID, ViaGID uint32 // of that link; only masters know them
	// Origin tells clients what a copy of the link has to inherit, if anything.
	Origin Origin
	// Inode is nil outside of native under-stores.
	Inode *Inode

	// Indexed says that they come from the attribute index of a bucket. Unset is then as in Inode.
	Indexed bool
	// ReadOnly tells clients that they come from a directory or HDFS that is bound read-only.
	ReadOnly bool
	// KeepsACLs says that ACLs can be set in its under-store.
	KeepsACLs bool
	Unset     Unset
}

// IsIndexed is false for nil.
func (a *Attr) IsIndexed() bool { return a != nil && a.Indexed }

// IsKept reports whether a file system or a tree keeps a, which may be nil.
func (a *Attr) IsKept() bool { return a != nil && !a.Indexed }

// Has reports whether a, which may be nil, has a mode, an owner or a group that somebody has set.
func (a *Attr) Has(which Unset) bool {
	return a != nil && a.Unset&which == 0 && (a.Inode == nil || a.Inode.Unset&which == 0)
}

// IsProvisional returns Inode.Provisional; false for nil.
func (a *Attr) IsProvisional() bool { return a != nil && a.Inode != nil && a.Inode.Provisional }

// Known returns those of the three that it has, and its ACLs.
func (a *Attr) Known() Change {
	ifSet := func(which Unset, value uint32) *uint32 {
		if a.Has(which) {
			return &value
		}
		return nil
	}
	c := Change{Mode: ifSet(UnsetMode, a.Mode), UID: ifSet(UnsetUID, a.UID), GID: ifSet(UnsetGID, a.GID)}
	if a.KeepsACLs || a.ACL != "" {
		c = c.WithStoredACLs(a.ACL, a.DefaultACL)
	}
	return c
}

// SetKnown is the reverse of Known for mode, owner and group.
func (a *Attr) SetKnown(mode, uid, gid *uint32) {
	a.Mode, a.UID, a.GID = *cmp.Or(mode, &a.Mode), *cmp.Or(uid, &a.UID), *cmp.Or(gid, &a.GID)
	for i, value := range []*uint32{mode, uid, gid} { // in the order of the bits
		if value == nil {
			a.Unset |= 1 << i
		}
	}
}

// Inode is what a native under-store knows beside Attr. No number is used twice in a cluster.
type Inode struct {
	Number uint64
	Type   uint32 // the S_IFMT bits of its mode
	Links  uint32 // as st_nlink: 0 once it is removed
	Device uint32 // of a device file
	Bytes  int64  // its size without holes

	Content uint64 // names its bytes until they are replaced as a whole; 0 if it never had any
	Version uint64 // grows with each commit
	Since   uint64 // the versions from this one on differ by appends alone
	Prior   uint64 // in the result of a commit: the version that it was applied to

	// It has ever had an exclusive lock of flock(2), and of fcntl(2).
	Flocked, RangeLocked bool
	// Edited says that it was changed after it had been written once, and was not emptied since.
	Edited bool
	// Unclosed says that it is not edited, and that the mount which writes it still has it open.
	Unclosed bool
	// Log says that it is unclosed, grows as a log does, and has replaced a large version.
	Log bool
	// Truncation is the ID of the last O_TRUNC that has not taken effect yet; 0 if there is none.
	Truncation uint64
	// Reserved is what fallocate(2) has set aside beyond Bytes.
	Reserved int64

	// Unset is 0 outside of write-back.
	Unset Unset
	// Dropped says that it has left a write-back tree without having been removed. It has no links
	// then, but a commit keeps it as a conflict.
	Dropped bool
	// Opaque says that this link is not Trusted. Only masters know it; see Attr.Trust.
	Opaque bool
	// ReadOnly says that it belongs to a snapshot.
	ReadOnly bool
	// Provisional says that the file is empty until its writer commits it, and is removed if that fails.
	Provisional bool
	// HasXattrs says that it has extended attributes.
	HasXattrs bool
	// ObjectTag is the version tag of the object that it was made of, until its bytes change.
	ObjectTag string
	// ETag is that of its upload by an S3 client, until its bytes change. It is a digest of them, so it is
	// empty for those who may not read the file.
	ETag string
}

// Unset names the attributes of an inode that nobody has set, and that its under-store does not
// keep. A mount shows its own defaults for them, as for any object.
type Unset uint32

// The bits of Unset.
const (
	UnsetMode Unset = 1 << iota
	UnsetUID
	UnsetGID
)

// Continues reports whether i has all bytes of old, at the same offsets.
func (i *Inode) Continues(old *Inode) bool {
	return i.Since <= old.Version && old.Version <= i.Version
}

// Change says what is to be set. What is nil stays as it is.
type Change struct {
	Mode, UID, GID *uint32
	ATime, MTime   *time.Time
	// ACL and DefaultACL replace those of the file; an empty one removes it. Mode alone changes an ACL as
	// chmod(2) does. Beside an ACL, as WithACL sets it, Mode is for under-stores that keep none. It then
	// sets the owner's entry, and limits the ACL only if it has been narrowed.
	ACL, DefaultACL *ACL
	// Umasked are the bits that a umask has taken from the Mode of something new; see Inherit.
	Umasked uint32
	// Xattrs are extended attributes by name. A nil value removes one.
	Xattrs map[string][]byte
	// Origin counts only for a new symbolic link that is the copy of another. It can only lower its trust.
	Origin Origin
}

// IsZero reports whether c changes nothing.
func (c Change) IsZero() bool {
	return cmp.Or(c.Mode, c.UID, c.GID) == nil && cmp.Or(c.ATime, c.MTime) == nil && cmp.Or(c.ACL, c.DefaultACL) == nil && len(c.Xattrs) == 0
}

// Then returns the change that does what c and then next do.
func (c Change) Then(next Change) Change {
	both := Change{
		Mode: cmp.Or(next.Mode, c.Mode), UID: cmp.Or(next.UID, c.UID), GID: cmp.Or(next.GID, c.GID),
		ATime: cmp.Or(next.ATime, c.ATime), MTime: cmp.Or(next.MTime, c.MTime), Xattrs: c.Xattrs, Origin: cmp.Or(next.Origin, c.Origin),
		ACL: cmp.Or(next.ACL, c.ACL), DefaultACL: cmp.Or(next.DefaultACL, c.DefaultACL),
	}
	if next.Mode == nil {
		both.Umasked = c.Umasked
	}
	if OrNone(both.ACL) != "" && both.Mode != nil {
		p := Permissions{}.With(c).With(next)
		both.Mode, both.ACL = &p.Mode, &p.ACL
	}
	if len(next.Xattrs) > 0 {
		both.Xattrs = make(map[string][]byte)
		maps.Copy(both.Xattrs, c.Xattrs)
		maps.Copy(both.Xattrs, next.Xattrs)
	}
	return both
}

// ClampTime returns the nearest time that 64 bits of nanoseconds can hold: from 1677 to 2262.
func ClampTime(t time.Time) time.Time {
	const limit = math.MaxInt64 / int64(time.Second)
	if s := t.Unix(); s < -limit || s >= limit {
		return time.Unix(min(max(s, -limit), limit), 0)
	}
	return t
}

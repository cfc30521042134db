// Package attr owns the attributes that a file system keeps beside a file's bytes, and
// changes of them. They are plain values, which are not changed once they are shared.
package attr

import (
	"cmp"
	"maps"
	"time"
)

// Attr is the mode and owner of a file, directory or symbolic link.
type Attr struct {
	Mode     uint32 // the lower twelve bits, as chmod(2) takes them
	UID, GID uint32
	ATime    time.Time // zero if unknown
	CTime    time.Time // zero if unknown
	// Link is the target of a symbolic link, and else empty.
	Link string
}

// Change says what is to be set. What is nil stays as it is.
type Change struct {
	Mode, UID, GID *uint32
	ATime, MTime   *time.Time
	// Xattrs are extended attributes by name. A nil value removes one.
	Xattrs map[string][]byte
}

// IsZero reports whether c changes nothing.
func (c Change) IsZero() bool {
	return cmp.Or(c.Mode, c.UID, c.GID) == nil && cmp.Or(c.ATime, c.MTime) == nil && len(c.Xattrs) == 0
}

// Then returns the change that does what c and then next do.
func (c Change) Then(next Change) Change {
	both := Change{
		Mode: cmp.Or(next.Mode, c.Mode), UID: cmp.Or(next.UID, c.UID), GID: cmp.Or(next.GID, c.GID),
		ATime: cmp.Or(next.ATime, c.ATime), MTime: cmp.Or(next.MTime, c.MTime), Xattrs: c.Xattrs,
	}
	if len(next.Xattrs) > 0 {
		both.Xattrs = make(map[string][]byte)
		maps.Copy(both.Xattrs, c.Xattrs)
		maps.Copy(both.Xattrs, next.Xattrs)
	}
	return both
}

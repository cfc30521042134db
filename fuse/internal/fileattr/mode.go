package fileattr

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/attr"
)

// The type bits of a mode.
const (
	TypeFile uint32 = syscall.S_IFREG
	TypeDir  uint32 = syscall.S_IFDIR
	TypeLink uint32 = syscall.S_IFLNK
)

// What stat(2) says of blocks, in bytes.
const (
	StatBlock = 512     // unit of st_blocks
	IOSize    = 1 << 20 // preferred size of a read
)

// PermissionBits are those of a mode that chmod(2) sets.
const PermissionBits = 0o7777

// TypeOf returns the type bits of an entry's mode.
func TypeOf(e *client.Entry) uint32 {
	switch {
	case e.Dir:
		return TypeDir
	case e.IsLink():
		return TypeLink
	default:
		return TypeFile
	}
}

// NewMode is what a program asks for when it makes something. In a mount with ACLs the kernel has not
// applied the umask.
type NewMode struct{ Mode, Umask uint32 }

// Kind returns the type bits.
func (m NewMode) Kind() uint32 { return m.Mode & syscall.S_IFMT }

// Masked returns the mode without the umask.
func (m NewMode) Masked() uint32 { return m.Mode &^ m.Umask }

// Attr returns the first attributes of what a user makes.
func (m NewMode) Attr(by gofuse.Owner) client.AttrChange {
	return client.AttrChange{Mode: new(m.Masked() & PermissionBits), Umasked: m.Mode & m.Umask, UID: &by.Uid, GID: &by.Gid}
}

// ChangeOf returns what a SETATTR changes, but for the size.
func ChangeOf(in *gofuse.SetAttrIn) (c client.AttrChange) {
	if mode, ok := in.GetMode(); ok {
		c.Mode = &mode
	}
	if uid, ok := in.GetUID(); ok {
		c.UID = &uid
	}
	if gid, ok := in.GetGID(); ok {
		c.GID = &gid
	}
	if atime, ok := in.GetATime(); ok {
		c.ATime = new(attr.ClampTime(atime))
	}
	if mtime, ok := in.GetMTime(); ok {
		c.MTime = new(attr.ClampTime(mtime))
	}
	return c
}

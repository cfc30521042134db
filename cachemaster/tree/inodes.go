package tree

import (
	"bytes"
	"cmp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	// maxXattrBytes bounds the names and values of one inode's extended attributes together.
	maxXattrBytes = 128 << 10
	maxXattrName  = 255
)

var errFreed error = errs.Errorf(errs.Stale, "the file was removed")

// Inode is an inode with its number. The zero value stands for none.
type Inode struct {
	ID uint64
	*api.TreeInode
}

// Exists is false for the zero value.
func (n Inode) Exists() bool { return n.TreeInode != nil }

// Type returns the S_IFMT bits of the mode.
func (n Inode) Type() uint32 { return n.GetMode() & syscall.S_IFMT }

// IsDir reports whether n is a directory.
func (n Inode) IsDir() bool { return n.Type() == syscall.S_IFDIR }

// HardLinks returns st_nlink. Of a directory it counts "." and the ".." of those in it.
func (n Inode) HardLinks() uint32 {
	if n.IsDir() && n.GetLinks() > 0 {
		return 2 + n.GetSubdirs()
	}
	return n.GetLinks()
}

// Attr returns the attributes of n.
func (n Inode) Attr() *attr.Attr {
	return &attr.Attr{
		Mode: n.GetMode() &^ syscall.S_IFMT, UID: n.GetUid(), GID: n.GetGid(), Link: string(n.GetTarget()), Trust: n.Trust(),
		ATime: time.Unix(0, n.GetAtimeNs()), CTime: time.Unix(0, n.GetCtimeNs()),
		ACL: attr.ACL(n.GetAcl()), DefaultACL: attr.ACL(n.GetDefaultAcl()), KeepsACLs: true,
		Inode: &attr.Inode{
			Number: n.ID, Type: n.Type(), Links: n.HardLinks(), Device: n.GetDevice(), Bytes: n.GetBytes(), Reserved: n.GetReserved(),
			Content: n.GetContent(), Version: n.GetVersion(), Since: n.GetSince(), Flocked: n.GetFlocked(), RangeLocked: n.GetRangeLocked(),
			Unset: attr.Unset(n.GetUnset()), Dropped: n.GetDropped(), Opaque: n.GetOpaque(),
			ReadOnly: n.GetReadOnly(), HasXattrs: n.GetXattrBytes() > 0, ObjectTag: string(n.GetObjectTag()), Provisional: n.GetProvisional(),
			ETag: n.GetEtag(), Edited: n.GetEdited(), Unclosed: n.GetUnclosed(), Log: n.GetLog(), Truncation: n.lastTruncation(),
		},
	}
}

// Tag returns the version tag of what is no directory; "" if n does not exist.
func (n Inode) Tag() string {
	if !n.Exists() || n.IsDir() {
		return ""
	}
	return strconv.FormatUint(n.GetContent(), 16) + "." + strconv.FormatUint(n.GetVersion(), 16) + "-1"
}

// TagFor is Tag for a comparison with want. The tag that a file had as an object counts too.
func (n Inode) TagFor(want []byte) string {
	if len(want) > 0 && bytes.Equal(want, n.GetObjectTag()) {
		return string(want)
	}
	return n.Tag()
}

// ParseTag is the reverse of Inode.Tag. Another text gives zeros, which name nothing.
func ParseTag(tag string) (content, version uint64) { return ufs.ParseTreeTag(tag) }

// checkTag refuses another version than the wanted one, unless none is wanted.
func (n Inode) checkTag(want []byte) error {
	if len(want) > 0 && string(want) != n.TagFor(want) {
		return errs.Errorf(errs.Stale, "it no longer has the version %q", want)
	}
	return nil
}

// Inode returns an inode, also a removed one until it is freed.
func (t *Tx) Inode(id uint64) (Inode, error) {
	if n := load[api.TreeInode](t, key(inodes, id)); n != nil {
		return Inode{id, n}, nil
	}
	return Inode{}, errFreed
}

// needInode returns an inode that another record names.
func (t *Tx) needInode(id uint64) Inode { return Inode{id, need[api.TreeInode](t, key(inodes, id))} }

func (t *Tx) saveInode(n Inode) { t.save(key(inodes, n.ID), n.TreeInode) }

// inode returns an inode of the operation's volume.
func (c *change) inode(id uint64) (Inode, error) {
	n, err := c.Inode(id)
	if err == nil && n.GetVolume() != c.op.GetVolume() {
		err = errs.Errorf(errs.CrossStore, "it is not in the same under-store")
	}
	return n, err
}

// Xattrs returns the extended attributes of an inode, by name.
func (t *Tx) Xattrs(id uint64) map[string][]byte {
	all := make(map[string][]byte)
	for name, value := range t.scan(key(xattrs, id), "") {
		all[name] = bytes.Clone(value)
	}
	return all
}

func (c *change) setAttr(op *api.TreeSetAttr) (Inode, error) {
	n, err := c.inodeToSet(op)
	if err = cmp.Or(err, c.CheckWritable(n), n.checkTag(op.GetIfTag())); err != nil {
		return n, err
	}
	if c.volume.GetWriteBack() && proto.Size(op.GetAttr()) == 0 {
		if op.GetClosed() {
			c.pinAll(n)
			c.noteChanged(n, closed)
		}
		return n, nil
	}
	for _, x := range op.GetAttr().GetXattrs() {
		switch has := c.get(key(xattrs, n.ID)+string(x.GetName())) != nil; {
		case has && op.GetXattrsMissing():
			return n, errs.Errorf(errs.Exists, "it has the extended attribute %q", x.GetName())
		case !has && op.GetXattrsPresent():
			return n, errs.Errorf(errs.NotFound, "it has no extended attribute %q", x.GetName())
		}
	}
	c.pinAll(n)
	n.Plain = n.GetPlain() && !n.isChangedBy(op.GetAttr(), c.now)
	if err := c.saveWith(n, op.GetAttr()); err != nil {
		return n, err
	}
	c.noteChanged(n, asBefore)
	return n, nil
}

func (c *change) inodeToSet(op *api.TreeSetAttr) (Inode, error) {
	switch at := op.GetAt(); {
	case at == nil || !c.volume.GetWriteBack():
		return c.inode(op.GetInode())
	case len(at.GetPath()) == 0:
		return c.inode(c.volume.GetRoot())
	default:
		p, err := c.takenPlace(at, nil)
		return p.there, err
	}
}

// saveWith saves an inode that has changed now, with other attributes.
func (c *change) saveWith(n Inode, a *api.AttrChange) error {
	if n.CtimeNs = c.now; a != nil {
		change := wire.ToChange(a)
		if err := change.CheckACLs(n.Type()); err != nil {
			return err
		}
		n.Apply(change)
		n.Untimed = n.GetUntimed() && a.MtimeNs == nil
		n.Unset &^= uint32(setBy(a))
		n.AtimeNs, n.MtimeNs = *cmp.Or(a.AtimeNs, &n.AtimeNs), *cmp.Or(a.MtimeNs, &n.MtimeNs)
	}
	for _, x := range a.GetXattrs() {
		if err := c.setXattr(n, x); err != nil {
			return err
		}
	}
	c.saveInode(n)
	return nil
}

func (c *change) setXattr(n Inode, x *api.Xattr) error {
	name := string(x.GetName())
	if !strings.HasPrefix(name, "user.") || len(name) > maxXattrName || strings.Contains(name, "\x00") {
		return errs.Errorf(errs.Unsupported, `the name of an extended attribute begins with "user." and has up to %d bytes, unlike %.300q`, maxXattrName, name)
	}
	k := key(xattrs, n.ID) + name
	if old := c.get(k); old != nil {
		n.XattrBytes -= uint32(len(name) + len(old))
	}
	if x.Value == nil {
		c.delete(k)
		return nil
	}
	if n.XattrBytes += uint32(len(name) + len(x.GetValue())); n.GetXattrBytes() > maxXattrBytes {
		return errs.Errorf(errs.NoSpace, "the extended attributes of a file may have %d bytes together", maxXattrBytes)
	}
	c.put(k, x.GetValue())
	return nil
}

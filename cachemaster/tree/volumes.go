package tree

import (
	"syscall"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/size"
)

var errUnbound error = errs.Errorf(errs.Stale, "the native under-store is not bound any more")

// Volume returns the tree of a native under-store mount; nil if it has none.
func (t *Tx) Volume(id uint64) *api.TreeVolume { return load[api.TreeVolume](t, key(volumes, id)) }

// AddVolume makes an empty tree. Everybody may make names in its root, as in /tmp.
func (t *Tx) AddVolume(id uint64, nowNs int64, uid, gid uint32) {
	root := Inode{t.nextNumber(), &api.TreeInode{
		Volume: id, Mode: syscall.S_IFDIR | syscall.S_ISVTX | 0o777, Uid: uid, Gid: gid, Links: 1,
		AtimeNs: nowNs, MtimeNs: nowNs, CtimeNs: nowNs,
	}}
	t.saveInode(root)
	t.save(key(volumes, id), &api.TreeVolume{Root: root.ID, Inodes: 1})
}

// RemoveVolume removes a tree that is empty.
func (t *Tx) RemoveVolume(id uint64) error {
	v := need[api.TreeVolume](t, key(volumes, id))
	if v.GetInodes() > 1 {
		return errs.Errorf(errs.NotEmpty, "it has the only copy of %d files and directories", v.GetInodes()-1).
			WithHint("copy what you need elsewhere, and remove them first")
	}
	t.delete(key(volumes, id))
	root := t.needInode(v.GetRoot())
	root.Links = 0
	t.saveInode(root)
	t.discard(root.ID)
	return nil
}

// account saves what the volume uses now. It refuses growth beyond a quota, given what the
// volume used before.
func (c *change) account(bytes, count int64) error {
	const hint = "remove files, or raise it with `millrace ufs set`"
	v := c.volume
	if quota := c.op.GetQuotaBytes(); quota > 0 && v.GetBytes() > max(quota, bytes) {
		return errs.Errorf(errs.NoSpace, "the under-store would exceed its quota_bytes of %v", size.Bytes(quota)).WithHint(hint)
	}
	if quota := c.op.GetQuotaInodes(); quota > 0 && v.GetInodes() > max(quota, count) {
		return errs.Errorf(errs.NoSpace, "the under-store has reached its quota_inodes of %d", quota).WithHint(hint)
	}
	if v.GetBytes() != bytes || v.GetInodes() != count {
		c.save(key(volumes, c.op.GetVolume()), v)
	}
	return nil
}

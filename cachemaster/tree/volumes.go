package tree

import (
	"slices"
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

// LayOver makes a volume one that lies over an under-store, or gives it other markers.
func (t *Tx) LayOver(id uint64, markers []string) {
	v := need[api.TreeVolume](t, key(volumes, id))
	if !v.GetWriteBack() {
		root := t.needInode(v.GetRoot())
		root.Mode, root.Unset = syscall.S_IFDIR|0o755, uint32(unsetAll)
		t.saveInode(root)
	}
	v.WriteBack, v.Markers = true, nil
	for _, pattern := range markers {
		v.Markers = append(v.Markers, []byte(pattern))
	}
	t.save(key(volumes, id), v)
}

// CheckUploaded refuses a volume with write-back that has what its under-store lacks.
func (t *Tx) CheckUploaded(id uint64) error {
	if v := t.Volume(id); v.GetPendingKeys() > 0 {
		return errs.Errorf(errs.NotEmpty, "%d changes with %v are not uploaded yet", v.GetPendingKeys(), size.Bytes(v.GetPendingBytes())).
			WithHint("stop the writers and run `millrace flush`; `millrace pending` lists the changes and the files that are still open, and can discard them")
	}
	return nil
}

// Unbind ends a volume with write-back that has nothing pending. It is removed with its last key.
func (t *Tx) Unbind(id uint64) error {
	if err := t.CheckUploaded(id); err != nil {
		return err
	} else if !t.HasKeys(id, "") {
		return t.RemoveVolume(id)
	}
	v := t.Volume(id)
	v.Unbound = true
	t.save(key(volumes, id), v)
	return nil
}

// WriteBackVolumes returns the IDs of the volumes with write-back, also of unbound ones.
func (t *Tx) WriteBackVolumes() (ids []uint64) {
	for rest, value := range t.scan(key(volumes), "") {
		if decode[api.TreeVolume](t, value).GetWriteBack() {
			ids = append(ids, number(rest))
		}
	}
	return ids
}

// suspendUploads keeps changes that may be outdated from the under-stores.
func (t *Tx) suspendUploads() {
	for _, id := range t.WriteBackVolumes() {
		v := t.Volume(id)
		v.Suspended = true
		t.save(key(volumes, id), v)
	}
}

// RemoveVolume removes a tree that is empty.
func (t *Tx) RemoveVolume(id uint64) error {
	v := need[api.TreeVolume](t, key(volumes, id))
	if v.GetInodes() > 1 {
		return errs.Errorf(errs.NotEmpty, "it has the only copy of %d files and directories", v.GetInodes()-1).
			WithHint("copy what you need elsewhere, and remove them first")
	}
	t.delete(key(volumes, id))
	t.dropJobsOf(id)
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
	if v.GetBytes() != bytes || v.GetInodes() != count || v.GetWriteBack() || c.op.GetSnapshot() != nil {
		c.save(key(volumes, c.op.GetVolume()), v)
	}
	return nil
}

// InUse reports whether the tables have a volume, a session, or what is left of one.
func (t *Tx) InUse() bool {
	return slices.ContainsFunc([]byte{volumes, sessions, expired, segments, tombstones, retained}, func(table byte) bool {
		return len(t.rests(key(table), 1)) > 0
	})
}

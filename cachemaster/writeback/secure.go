package writeback

import (
	"context"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

// Secure hurries the copy of a file whose bytes are under its old key alone, and waits a moment. It reports
// whether the caller should wait more, which is no use while uploads fail or the copy is refused.
func (u *Uploader) Secure(ctx context.Context, m fsm.Mount, inode uint64) (copying bool, _ error) {
	k, err := u.unsecured(m, inode)
	if k == nil || err != nil {
		return false, err
	}
	v, err := u.volume(m.ID)
	if err != nil || v.isStalled() || v.keepsFailing(k) {
		return false, err
	}
	f, err := v.awaitKeys(ctx, flushID{k.Name, k.GetLast()})
	if f != nil && len(f.failed) > 0 && string(f.failed[0].GetReason()) == reason(errLost) {
		return false, errs.Errorf(errs.Unknown, "somebody else has replaced or removed the object during its rename, so %s has no bytes", f.failed[0].GetPath()).
			WithHint("remove that name")
	}
	return f == nil, err
}

// unsecured returns the key of such a file; nil for others.
func (u *Uploader) unsecured(m fsm.Mount, inode uint64) (k *tree.Key, _ error) {
	err := u.Trees.Read(func(t *tree.Tx) error {
		n, _ := t.Inode(inode)
		if source, released := t.ObjectOf(n.GetContent()); released && n.GetLinks() > 0 && !t.Volume(m.ID).GetSuspended() &&
			(source == nil || t.InodeOf(source).ID != inode) {
			k = t.Key(m.ID, t.Path(n.GetParent(), string(n.GetName())))
		}
		return nil
	})
	return k, err
}

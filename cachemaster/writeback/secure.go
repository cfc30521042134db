package writeback

import (
	"context"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

// Secure hurries the copy of a file whose bytes are under its old key alone, or of those below a directory, and waits
// a moment. It reports whether the caller should wait more, which is no use while uploads fail or the copy is refused.
func (u *Uploader) Secure(ctx context.Context, m fsm.Mount, inode uint64) (copying bool, _ error) {
	path, k, err := u.unsecured(m, inode)
	if k == nil || err != nil {
		return false, err
	}
	v, err := u.volume(m.ID)
	if err != nil || v.isStalled() || v.keepsFailing(k) {
		return false, err
	}
	f, err := v.awaitKeys(ctx, flushID{path, k.GetLast()})
	if f != nil && len(f.failed) > 0 && string(f.failed[0].GetReason()) == reason(errLost) {
		return false, errs.Errorf(errs.Unknown, "somebody else has replaced or removed the object during its rename, so %s has no bytes", f.failed[0].GetPath()).
			WithHint("remove that name")
	}
	return f == nil, err
}

// unsecured returns the path of an inode, and the key of such a file there that has changed last; nil if there is none.
func (u *Uploader) unsecured(m fsm.Mount, inode uint64) (path string, last *tree.Key, _ error) {
	err := u.Trees.Read(func(t *tree.Tx) error {
		top, _ := t.Inode(inode)
		if top.GetLinks() == 0 || t.Volume(m.ID).GetSuspended() || !top.IsDir() && !isUnsecured(t, top) {
			return nil
		}
		if path = t.Path(top.GetParent(), string(top.GetName())); !top.IsDir() {
			last = t.Key(m.ID, path)
			return nil
		}
		for k := range t.Pending(m.ID, path+"/", "") {
			if !k.In(tree.Refused) && (last == nil || k.GetLast() > last.GetLast()) && isUnsecured(t, t.InodeOf(k)) {
				last = k
			}
		}
		return nil
	})
	return path, last, err
}

func isUnsecured(t *tree.Tx, n tree.Inode) bool {
	source, released := t.ObjectOf(n.GetContent())
	return released && (source == nil || t.InodeOf(source).ID != n.ID)
}

package tree

import (
	"slices"

	"millrace/api"
	"millrace/internal/errs"
)

// An O_TRUNC is pending from its call until the next commit, whoever makes that. So it erases nothing that
// was written after it, and a file whose writer dies keeps its old bytes. The pending truncations of a
// file take effect together and once. Each lapses with its session.

// maxTruncations bounds the pending ones of a file.
const maxTruncations = 1 << 12

func (n Inode) lastTruncation() uint64 {
	if all := n.GetTruncations(); len(all) > 0 {
		return all[len(all)-1].GetId()
	}
	return 0
}

// truncationRow has the byte 1 if another writer waits, and is empty otherwise.
func truncationRow(n Inode, x *api.Truncation) string {
	return key(truncations, x.GetSession(), n.ID, x.GetId())
}

func hasID(id uint64) func(*api.Truncation) bool {
	return func(x *api.Truncation) bool { return x.GetId() == id }
}

// TruncationsOf returns the pending truncations of a session.
func (t *Tx) TruncationsOf(session uint64) (all []*api.PendingTruncation) {
	for rest, awaited := range t.scan(key(truncations, session), "") {
		inode, id := splitNumber(rest)
		all = append(all, &api.PendingTruncation{Volume: t.needInode(inode).GetVolume(), Inode: inode, Id: number(id), Awaited: len(awaited) > 0})
	}
	return all
}

func (c *change) stepWriter(op *api.TreeWriterStep) (Inode, error) {
	n, err := c.inode(op.GetInode())
	if err != nil {
		return n, err
	} else if err := c.CheckWritable(n); err != nil {
		return n, err
	}
	switch id := op.GetTruncation(); op.GetKind() {
	case api.TreeWriterStep_KIND_TRUNCATE:
		if len(n.GetTruncations()) == maxTruncations {
			return n, errs.Errorf(errs.Busy, "%d mounts are rewriting the file", maxTruncations).WithHint("wait for their closes")
		}
		x := &api.Truncation{Id: c.nextNumber(), Session: c.op.GetStamp().GetSession()}
		n.Truncations = append(n.Truncations, x)
		c.put(truncationRow(n, x), nil)
	case api.TreeWriterStep_KIND_AWAIT:
		for _, x := range n.GetTruncations() {
			c.put(truncationRow(n, x), []byte{1})
		}
	case api.TreeWriterStep_KIND_ABANDON:
		if c.lapse(n, id); c.Kept(id).GetNumber() == n.ID {
			c.abandonKept(id)
		}
	case api.TreeWriterStep_KIND_FINISH:
		if c.Kept(id).GetNumber() == n.ID {
			c.dropKept(id)
		}
	case api.TreeWriterStep_KIND_CLOSE:
		n.Unclosed, n.Log = false, false
	case api.TreeWriterStep_KIND_LAPSE:
		c.lapse(n, id)
	default:
		return n, errs.Errorf(errs.Unsupported, "this master knows no such step of a writer")
	}
	c.saveInode(n)
	return n, nil
}

// lapse ends a truncation without effect, if it is pending. The caller saves n.
func (t *Tx) lapse(n Inode, id uint64) {
	if i := slices.IndexFunc(n.GetTruncations(), hasID(id)); i >= 0 {
		t.delete(truncationRow(n, n.GetTruncations()[i]))
		n.Truncations = slices.Delete(n.Truncations, i, i+1)
	}
}

func (t *Tx) lapseTruncationsOf(session uint64) {
	for _, rest := range t.rests(key(truncations, session), unlimited) {
		inode, id := splitNumber(rest)
		n := t.needInode(inode)
		t.lapse(n, number(id))
		t.saveInode(n)
	}
}

// endTruncations ends all that are pending. The caller saves n.
func (t *Tx) endTruncations(n Inode) {
	for _, x := range n.GetTruncations() {
		t.delete(truncationRow(n, x))
	}
	n.Truncations = nil
}

// orderTruncations has a commit empty the file first, if that is due. The commit then names a truncation,
// and else none.
func (c *change) orderTruncations(n Inode, op *api.TreeCommit) error {
	own, pending := op.GetTruncation(), n.GetTruncations()
	switch {
	case own.GetId() > n.GetVersion(), slices.ContainsFunc(pending, hasID(own.GetId())):
		op.Cut = new(int64(0))
	case own != nil && c.Session(own.GetSession()) == nil:
		return errs.Errorf(errs.Unknown, "the mount had lost contact with the masters while it rewrote the file, and somebody else has written that since").
			WithHint("write the file again")
	case len(pending) == 0, replacesAll(op): // the upload of a whole file is never merged, so the last close wins
		op.Truncation, op.KeepOld = nil, false
	case op.GetConditional():
		return errs.Errorf(errs.Busy, "a mount is rewriting the file").WithHint("wait for its close")
	default:
		op.Truncation, op.KeepOld, op.Cut = pending[0], false, new(int64(0))
	}
	return nil
}

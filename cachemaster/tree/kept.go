package tree

import (
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
)

// A rewrite that ends without a close leaves two versions, and only its user knows which one matters.
// The file has one of them, and the other is kept for recovery. Its content
// waits among the removals.

// KeepFor is for how long such a version outlasts its writer.
const KeepFor = 24 * time.Hour

// Kept returns a kept version; nil if there is none.
func (t *Tx) Kept(id uint64) *api.TreeKept { return load[api.TreeKept](t, key(kept, id)) }

// AllKept yields the kept versions from an ID on.
func (t *Tx) AllKept(from uint64) iter.Seq2[uint64, *api.TreeKept] {
	return func(yield func(uint64, *api.TreeKept) bool) {
		for rest, value := range t.scan(key(kept), string(encodeNumber(from))) {
			if !yield(number(rest), decode[api.TreeKept](t, value)) {
				return
			}
		}
	}
}

// keepOld keeps the version that a commit is about to displace, under the ID of the truncation.
func (c *change) keepOld(n Inode, by *api.Truncation) {
	c.keep(by.GetId(), n, &api.TreeKept{Session: by.GetSession()})
}

// putAside keeps the bytes of a commit, and leaves the file as it is.
func (c *change) putAside(file Inode, op *api.TreeCommit) error {
	if op.GetTruncation() == nil || op.GetStaged() != nil {
		return errs.Errorf(errs.Invalid, "only a rewrite whose bytes are in segments can be kept for recovery")
	}
	c.noteSynced(op.GetSynced())
	if err := c.checkQuorums(op.GetExtents()); err != nil {
		return err
	}
	n := Inode{file.ID, proto.CloneOf(file.TreeInode)}
	n.Content, n.Size, n.ObjectTag = 0, 0, nil
	if err := c.write(n, op); err != nil {
		return err
	}
	c.discard(n.GetContent())
	if !c.keep(n.GetContent(), n, &api.TreeKept{BaseTag: op.GetBaseTag(), SinceNs: c.now}) {
		return errs.Errorf(errs.NoSpace, "the file is empty or removed, or the versions that are kept for recovery would exceed quota_bytes")
	}
	return nil
}

// mayKeep reports whether the kept versions of the volume stay within its quota, which they have apart from its files.
func (c *change) mayKeep(bytes int64) bool {
	if c.op.GetQuotaBytes() == 0 {
		return true
	}
	for _, k := range c.AllKept(0) {
		if k.GetInode().GetVolume() == c.op.GetVolume() {
			bytes += k.GetInode().GetBytes()
		}
	}
	return bytes <= c.op.GetQuotaBytes()
}

func (c *change) keep(id uint64, n Inode, k *api.TreeKept) (done bool) {
	if n.GetSize() == 0 || n.GetLinks() == 0 && !n.GetDropped() || id > c.Counter() || c.Kept(id) != nil || !c.mayKeep(n.GetBytes()) {
		return false
	}
	k.Number, k.Inode = n.ID, proto.CloneOf(n.TreeInode)
	k.Inode.Parent, k.Inode.Name = c.volume.GetRoot(), []byte(c.Path(n.GetParent(), string(n.GetName())))
	k.Inode.Links, k.Inode.Dropped, k.Inode.Truncations = 0, false, nil
	c.save(key(kept, id), k)
	c.put(key(keptIndex, n.GetContent(), id), nil)
	return true
}

// abandonKept notes that the writer has ended without a close.
func (c *change) abandonKept(id uint64) {
	if k := c.Kept(id); k.GetSession() != 0 {
		k.Session, k.SinceNs = 0, c.now
		c.save(key(kept, id), k)
	}
}

func (t *Tx) dropKept(id uint64) {
	if k := t.Kept(id); k != nil {
		t.delete(key(kept, id))
		t.delete(key(keptIndex, k.GetInode().GetContent(), id))
	}
}

// DueKept returns the kept versions that a purge would change: their sessions have ended, or their time has.
func (t *Tx) DueKept(nowNs int64) (ids []uint64) {
	for id, k := range t.AllKept(0) {
		if s := k.GetSession(); s != 0 && t.Session(s) == nil || s == 0 && nowNs-k.GetSinceNs() > int64(KeepFor) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (c *change) ageKept() {
	for _, id := range c.DueKept(c.now) {
		if c.Kept(id).GetSession() != 0 {
			c.abandonKept(id)
		} else {
			c.dropKept(id)
		}
	}
}

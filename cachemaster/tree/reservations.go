package tree

import (
	"cmp"
	"slices"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// The holes within a file's reservations count against the quota as its bytes do, so that there is quota to fill them.

// maxReservations bounds those of a file. Beyond it the shortest one is given up.
const maxReservations = 256

// charge returns what the volume counts for a file that has a name.
func (t *Tx) charge(n Inode) int64 { return t.ownBytes(n) + n.GetReserved() }

// recharge follows a change of a file whose charge was before.
func (c *change) recharge(n Inode, before int64) error {
	if n.GetLinks() > 0 {
		c.volume.Bytes += c.charge(n) - before
	} else if quota := c.op.GetQuotaBytes(); quota > 0 && c.charge(n) > max(quota-c.volume.GetBytes(), before) {
		return errs.Errorf(errs.NoSpace, "the removed file would exceed what the under-store's quota_bytes leaves")
	}
	return nil
}

// setReserved reserves or releases a range, and saves n. Bytes that are in an object count against no quota.
func (c *change) setReserved(n Inode, e block.Extent, reserved bool) error {
	if c.volume.GetWriteBack() || c.isReleased(n) {
		return nil
	}
	before := c.charge(n)
	if len(n.GetReservations()) >= maxReservations {
		c.unreserve(n, wire.ToExtent(slices.MinFunc(n.GetReservations(), func(a, b *api.ByteRange) int { return cmp.Compare(a.GetLength(), b.GetLength()) })))
	}
	if c.unreserve(n, e); reserved {
		n.Reservations, n.Reserved = withRange(n.GetReservations(), e), n.GetReserved()+c.holesIn(n.GetContent(), e)
	}
	n.forgetFilled()
	n.CtimeNs = c.now
	c.saveInode(n)
	c.nextNumber() // for Verify
	return c.recharge(n, before)
}

// withRange adds a range that overlaps none of the others.
func withRange(all []*api.ByteRange, e block.Extent) []*api.ByteRange {
	first, _ := slices.BinarySearchFunc(all, e.Offset, func(r *api.ByteRange, off int64) int { return cmp.Compare(wire.ToExtent(r).End(), off) })
	end := first
	for ; end < len(all) && all[end].GetOffset() <= e.End(); end++ {
		e = block.Extent{Offset: min(e.Offset, all[end].GetOffset()), Length: e.Length + all[end].GetLength()}
	}
	return slices.Replace(all, first, end, wire.FromExtent(e))
}

// unreserve comes before extents are taken out of a range.
func (t *Tx) unreserve(n Inode, e block.Extent) {
	n.Reserved -= t.reservedIn(n, e)
	var left []*api.ByteRange
	for _, r := range n.GetReservations() {
		for _, side := range []block.Extent{{Length: e.Offset}, {Offset: e.End(), Length: block.MaxWritten}} {
			if part := wire.ToExtent(r).Intersect(side); !part.IsEmpty() {
				left = append(left, wire.FromExtent(part))
			}
		}
	}
	n.Reservations = left
}

// cutReservations is for a commit that truncates n. Those that were made after a pending truncation stay.
func (t *Tx) cutReservations(n Inode, op *api.TreeCommit) {
	if replacesAll(op) { // its content is new
		n.Reserved = t.reservedIn(n, block.Extent{Length: block.MaxWritten})
	}
	if op.GetTruncation() == nil {
		t.unreserve(n, block.Extent{Offset: op.GetCut(), Length: block.MaxWritten})
	}
}

// forgetFilled drops the reservations when they have no holes, and are not about to get any.
func (n Inode) forgetFilled() {
	if n.GetReserved() == 0 && len(n.GetTruncations()) == 0 {
		n.Reservations = nil
	}
}

// reservedIn counts the bytes of e that are reserved and not written.
func (t *Tx) reservedIn(n Inode, e block.Extent) (bytes int64) {
	for _, r := range n.GetReservations() {
		if part := wire.ToExtent(r).Intersect(e); !part.IsEmpty() {
			bytes += t.holesIn(n.GetContent(), part)
		}
	}
	return bytes
}

func (t *Tx) holesIn(content uint64, e block.Extent) int64 {
	bytes := e.Length
	for span := range t.Spans(content, e) {
		bytes -= span.Intersect(e).Length
	}
	return bytes
}

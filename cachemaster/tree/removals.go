package tree

import (
	"iter"

	"millrace/api"
	"millrace/block"
)

// purgeBudget bounds the extents, and the outcomes of requests, that one purge deletes.
const purgeBudget = 4096

// discard enters an inode or a content as removed.
func (t *Tx) discard(id uint64) { t.put(key(removals, t.nextNumber()), encodeNumber(id)) }

// Removals yields the numbers of the removals from one on, each with its inode or content.
func (t *Tx) Removals(from uint64) iter.Seq2[uint64, uint64] {
	return func(yield func(removal, id uint64) bool) {
		for rest, value := range t.scan(key(removals), string(encodeNumber(from))) {
			if !yield(number(rest), number(value)) {
				return
			}
		}
	}
}

// Needs reports whether a removed inode or content has to stay, although nobody has it open.
func (t *Tx) Needs(id uint64) bool { return t.Pins(id) || t.hasLonger(key(keptIndex, id)) }

// HasOldRequests reports whether a purge would forget idempotency keys.
func (t *Tx) HasOldRequests(nowNs int64) bool { return len(t.oldRequests(nowNs, 1)) > 0 }

func (t *Tx) oldRequests(nowNs int64, limit int) (old []string) {
	for rest := range t.scan(key(requests), "") {
		if len(old) == limit || number(rest) >= periodOf(nowNs)-1 {
			break
		}
		old = append(old, rest)
	}
	return old
}

// purge frees removed inodes and contents, as far as its budget goes. What is left of them stays
// among the removals.
func (c *change) purge(op *api.TreePurge) {
	for _, rest := range c.oldRequests(c.now, purgeBudget) {
		c.delete(key(requests) + rest)
	}
	c.release(op.GetBackupsBeforeNs())
	c.dropKept(op.GetKept())
	c.ageKept()
	c.expireDrafts(op.GetSlots())
	c.forgetSessions(op.GetSessions())
	budget, last := purgeBudget, c.LastPurgeable()
	for _, removal := range op.GetRemovals() {
		id := number(c.get(key(removals, removal)))
		if removal > last || c.Needs(id) {
			continue
		}
		if n, _ := c.Inode(id); n.GetLinks() > 0 { // a commit has brought it back; see saveDropped
			id = 0
		} else if n.Exists() {
			c.freeInode(n)
			id = n.GetContent()
		}
		if !c.freeContent(id, &budget) {
			c.put(key(removals, removal), encodeNumber(id))
			return
		}
		c.delete(key(removals, removal))
	}
}

func (t *Tx) freeInode(n Inode) {
	t.endTruncations(n)
	if n.GetXattrBytes() > 0 {
		for _, name := range t.rests(key(xattrs, n.ID), unlimited) {
			t.delete(key(xattrs, n.ID) + name)
		}
	}
	t.delete(key(inodes, n.ID))
}

// freeContent reports whether the budget was enough. The record goes first, so that nobody takes
// the missing extents for holes.
func (t *Tx) freeContent(id uint64, budget *int) bool {
	if id == 0 || t.leave(id) {
		return true
	}
	t.delete(key(contents, id))
	var end int64
	var volume uint64
	for span := range t.Spans(id, block.Extent{Length: block.MaxWritten}) {
		if *budget == 0 {
			break
		}
		if *budget, end = *budget-1, span.End(); volume == 0 && t.familyOf(id) != 0 {
			volume = t.Segment(span.Segment).GetVolume()
		}
	}
	if _, freed := t.punch(id, block.Extent{Length: end}); volume != 0 {
		t.uncount(volume, freed)
	}
	if *budget > 0 {
		t.leaveFamily(id)
	}
	return *budget > 0
}

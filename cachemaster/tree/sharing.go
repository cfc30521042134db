package tree

import (
	"math"
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
)

// A shared content never changes again, and counts the inodes and removals that name it. It has
// extents, or is read from its origin: an object of another under-store. Whatever changes these counts or what the volume is
// charged also takes a number, by which Verify knows that its sums are not of one moment.

// ownBytes returns the bytes of extents that count for a file. Those of a content that is
// shared or has a family count apart from its files, until it is freed.
func (t *Tx) ownBytes(n Inode) int64 {
	if n.GetContent() != 0 && (t.contentOf(n).GetUsers() > 0 || t.familyOf(n.GetContent()) != 0) {
		return 0
	}
	return n.GetBytes()
}

// share makes a new inode one more user of its content.
func (c *change) share(n Inode) error {
	content := c.contentOf(n)
	if content.GetVolume() != n.GetVolume() || content.GetVersion() != n.GetVersion() || content.GetUsers() == math.MaxUint32 {
		return errs.Errorf(errs.Stale, "the content %d was changed or freed", n.GetContent())
	}
	if content.GetUsers() == 0 && c.familyOf(n.GetContent()) == 0 {
		content.Charged = n.GetBytes()
		if owner, _ := c.Inode(content.GetInode()); owner.GetLinks() == 0 || owner.GetContent() != n.GetContent() {
			c.volume.Bytes += n.GetBytes() // which had stopped counting
		}
	}
	content.Users = max(content.GetUsers(), 1) + 1
	c.save(key(contents, n.GetContent()), content)
	return nil
}

// copyContent gives a file, whose content must not change, a copy of that with a new ID.
func (c *change) copyContent(n Inode, id uint64) {
	c.volume.Bytes += c.ownBytes(n) // see commitTo
	for _, span := range slices.Collect(c.Spans(n.GetContent(), block.Extent{Length: block.MaxWritten})) {
		c.putSpan(id, span)
	}
	c.relate(n.GetContent(), id)
}

// leave takes a user from a content, and reports whether it has others.
func (t *Tx) leave(id uint64) bool {
	content := load[api.TreeContent](t, key(contents, id))
	if content.GetUsers() == 0 {
		return false
	}
	t.nextNumber()
	if content.Users--; content.GetUsers() > 0 {
		t.save(key(contents, id), content)
		return true
	}
	t.countOrigin(content.GetOrigin(), -1)
	t.uncount(content.GetVolume(), content.GetCharged())
	return false
}

// uncount takes bytes that were freed from a volume, if that is still there.
func (t *Tx) uncount(volume uint64, bytes int64) {
	if v := t.Volume(volume); v != nil && bytes > 0 {
		v.Bytes -= bytes
		t.save(key(volumes, volume), v)
		t.nextNumber()
	}
}

// readFromOrigin gives a file of a snapshot the bytes of an object.
func (c *change) readFromOrigin(n Inode, origin *api.StoredObject) {
	n.Version = c.nextNumber()
	n.Since, n.Content, n.Size, n.Bytes, n.ObjectTag = n.GetVersion(), 0, origin.GetSize(), origin.GetSize(), origin.GetTag()
	if n.GetSize() > 0 {
		n.Content = n.GetVersion()
		c.countOrigin(origin, 1)
		c.save(key(contents, n.GetContent()), &api.TreeContent{
			Volume: n.GetVolume(), Inode: n.ID, Version: n.GetVersion(), Since: n.GetSince(), Released: true, Users: 1, Origin: origin,
		})
	}
}

// leaveOrigin saves a content whose bytes were copied from its origin.
func (c *change) leaveOrigin(n Inode, content *api.TreeContent) {
	c.countOrigin(content.GetOrigin(), -1)
	content.Origin, content.Charged = nil, n.GetSize()
	c.volume.Bytes += n.GetSize()
	c.save(key(contents, n.GetContent()), content)
	c.nextNumber()
}

func (t *Tx) countOrigin(origin *api.StoredObject, delta int64) {
	if origin == nil {
		return
	}
	k := key(origins, origin.GetMount())
	if count := number(t.get(k)) + uint64(delta); count > 0 {
		t.put(k, encodeNumber(count))
	} else {
		t.delete(k)
	}
}

// CheckNoOrigin refuses an under-store mount that snapshots or clones are read or made from.
func (t *Tx) CheckNoOrigin(mount uint64) error {
	const hint = "remove them first, and wait some seconds; `millrace snapshot ls` lists the snapshots"
	if count := number(t.get(key(origins, mount))); count > 0 {
		return errs.Errorf(errs.NotEmpty, "snapshots or clones are read from %d of its objects", count).WithHint(hint)
	}
	for job := range t.Jobs() {
		if job.Creating() && job.GetSourceMount() == mount {
			return errs.Errorf(errs.NotEmpty, "a snapshot or clone of %s is being made", job.GetSource()).WithHint(hint)
		}
	}
	return nil
}

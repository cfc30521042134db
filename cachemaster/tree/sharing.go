package tree

import (
	"math"
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
)

// A shared content counts the inodes and removals that name it. It has extents, or is read from its
// origin: an object of another under-store. Whatever changes these counts or what the volume is
// charged also takes a number, by which Verify knows that its sums are not of one moment.

// ownBytes returns what the volume counts for a file that has a name.
func (t *Tx) ownBytes(n Inode) int64 {
	if n.GetContent() != 0 && t.contentOf(n).GetUsers() > 0 {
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
	if content.GetUsers() == 0 {
		content.Users, content.Charged = 1, n.GetBytes()
		if owner, _ := c.Inode(content.GetInode()); owner.GetLinks() == 0 || owner.GetContent() != n.GetContent() {
			c.volume.Bytes += n.GetBytes() // which had stopped counting
		}
	}
	content.Users++
	c.save(key(contents, n.GetContent()), content)
	return nil
}

// unshare gives a content that has extents back to its last user, who is about to change.
func (c *change) unshare(n Inode) {
	if n.GetContent() == 0 {
		return
	}
	content := c.contentOf(n)
	if content.GetUsers() != 1 || content.GetReleased() {
		return
	}
	if n.GetLinks() == 0 {
		c.volume.Bytes -= content.GetCharged()
	}
	content.Users, content.Charged, content.Inode = 0, 0, n.ID
	c.save(key(contents, n.GetContent()), content)
	c.nextNumber()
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
	if v := t.Volume(content.GetVolume()); v != nil {
		v.Bytes -= content.GetCharged()
		t.save(key(volumes, content.GetVolume()), v)
	}
	return false
}

// copyExtents gives a new content the extents of another one. Their segments count both.
func (t *Tx) copyExtents(from, to uint64) {
	for _, span := range slices.Collect(t.Spans(from, block.Extent{Length: block.MaxWritten})) {
		t.putSpan(to, span)
		t.addLive(span.Segment, span.Length)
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

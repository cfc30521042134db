package tree

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Under write-back the bytes of a content may be in segments, in an object, or in both. One without
// segments is released. Its object is not replaced or deleted while the content has a name.

func (t *Tx) contentOf(n Inode) *api.TreeContent {
	return load[api.TreeContent](t, key(contents, n.GetContent()))
}

func (t *Tx) isReleased(n Inode) bool { return n.GetContent() != 0 && t.contentOf(n).GetReleased() }

// isInObjectAlone reports whether the next upload of a file takes its present bytes away.
func (t *Tx) isInObjectAlone(n Inode) bool {
	k, released := t.ObjectOf(n.GetContent())
	return released && k != nil
}

// ObjectOf returns the key whose recorded version has the bytes of a content; nil if none has. A
// content that is released and has no such key is lost.
func (t *Tx) ObjectOf(id uint64) (_ *Key, released bool) {
	content := load[api.TreeContent](t, key(contents, id))
	if len(content.GetObject()) == 0 {
		return nil, false
	}
	k := t.Key(content.GetVolume(), string(content.GetObject()))
	if k.GetStored().GetContent() != id || k.GetStored().GetVersion() != content.GetVersion() {
		k = nil
	}
	return k, content.GetReleased()
}

// Heir returns the file whose bytes the recorded version of k has, whatever its name is now; the
// zero value if there is none.
func (t *Tx) Heir(k *Key) Inode {
	id := k.GetStored().GetContent()
	if id == 0 {
		return Inode{}
	}
	if n, _ := t.Inode(load[api.TreeContent](t, key(contents, id)).GetInode()); n.GetLinks() > 0 && n.GetContent() == id {
		return n
	}
	return Inode{}
}

// Reader is Heir for a file that is read from the object of k.
func (t *Tx) Reader(k *Key) Inode {
	if n := t.Heir(k); n.Exists() {
		if content := t.contentOf(n); content.GetReleased() && string(content.GetObject()) == k.Name {
			return n
		}
	}
	return Inode{}
}

// readFromObject gives a file that has entered the tree the bytes of its object.
func (c *change) readFromObject(n Inode, object *api.StoredObject) {
	if n.ObjectTag = object.GetTag(); object.GetSize() == 0 {
		return
	}
	n.Content = c.nextNumber()
	n.Version, n.Since, n.Size, n.Bytes = n.GetContent(), n.GetContent(), object.GetSize(), object.GetSize()
	c.volume.Bytes += n.GetBytes()
	c.save(key(contents, n.GetContent()), &api.TreeContent{
		Volume: n.GetVolume(), Inode: n.ID, Version: n.GetVersion(), Since: n.GetSince(), Object: object.GetPath(), Released: true,
	})
}

// readFromStaged follows a commit. If its bytes are in a staged object, it is as if the file had been
// renamed from there.
func (c *change) readFromStaged(n Inode, op *api.TreeCommit) error {
	object := op.GetStaged()
	if object == nil {
		return nil
	}
	k := c.key(string(object.GetPath()))
	if c.volume.GetRounds() == nil || !replacesAll(op) || op.GetOpen() || len(op.GetExtents()) > 0 || object.GetSize() != n.GetSize() ||
		!strings.HasPrefix(k.Name, ufs.StagedPrefix) || len(k.Name) > maxName || proto.Size(k.TreeKey) > 0 {
		return errs.Errorf(errs.Invalid, "the file cannot be made of the object %.300q", k.Name)
	}
	content := c.contentOf(n)
	content.Object, content.Released = object.GetPath(), true
	c.save(key(contents, n.GetContent()), content)
	k.Tag, k.Size, k.Stored = object.GetTag(), object.GetSize(), c.StateOf(n)
	c.touchKey(k, Inode{}, &api.TreeBacklog{Closed: true})
	return nil
}

// hasBytes reports whether the recorded version of k has those of a file.
func (k *Key) hasBytes(n Inode) bool {
	return n.GetContent() != 0 && k.GetStored().GetContent() == n.GetContent() && k.GetStored().GetVersion() == n.GetVersion()
}

// pointAt makes k the key of n's content, if its object has those bytes and will keep them. For a
// content that is lost otherwise, attempts that were not answered are no reason to doubt that.
func (c *change) pointAt(n Inode, k *Key) bool {
	if !k.hasBytes(n) {
		return false
	}
	if source, released := c.ObjectOf(n.GetContent()); released && (k.GetAttempt() != 0 || len(k.GetUnanswered()) > 0 && source != nil) {
		return false
	}
	content := c.contentOf(n)
	content.Object = []byte(k.Name)
	c.save(key(contents, n.GetContent()), content)
	return true
}

// readElsewhere has a file that is read from k be read from the object of another name, if it has one.
func (c *change) readElsewhere(n Inode, k *Key) {
	for _, p := range slices.Collect(c.Paths(n)) {
		if p != k.Name && c.pointAt(n, c.key(p)) {
			return
		}
	}
}

// forgetObject takes the recorded version from k, which has n.
func (c *change) forgetObject(k *Key, n Inode) {
	reader := c.Reader(k)
	if k.Tag, k.Size, k.Stored = nil, 0, nil; reader.Exists() {
		c.saveKey(k, n)
		c.readElsewhere(reader, k)
	}
}

// releaseSegments frees the extents of a file that the object of k has too.
func (c *change) releaseSegments(n Inode, k *Key) {
	if c.isPinned(k.Volume, n.GetContent()) || !c.pointAt(n, k) {
		return
	}
	content := c.contentOf(n)
	content.Released = true
	c.save(key(contents, n.GetContent()), content)
	_, freed := c.punch(n.GetContent(), block.Extent{Length: block.MaxWritten})
	c.leaveFamily(n.GetContent())
	c.volume.Bytes += n.GetSize() - freed
	n.Bytes = n.GetSize()
	c.saveInode(n)
}

// askForCopyUp answers a commit that keeps bytes of a released content.
func (c *change) askForCopyUp(n Inode) error {
	if k, _ := c.ObjectOf(n.GetContent()); k == nil && c.contentOf(n).GetOrigin() == nil {
		return errs.Errorf(errs.Stale, "the object that had the file's other bytes was replaced or removed")
	}
	c.result.NeedsCopyUp = true
	return nil
}

func (c *change) copyUp(n Inode, op *api.TreeCommit) error {
	content := c.contentOf(n)
	if !content.GetReleased() || n.Tag() != string(op.GetBaseTag()) {
		return nil
	}
	c.noteSynced(op.GetSynced())
	if err := c.checkQuorums(op.GetExtents()); err != nil {
		return err
	}
	var end int64
	for _, e := range op.GetExtents() {
		span := wire.ToSpan(e)
		if !span.Valid() || span.Offset != end {
			return errs.Errorf(errs.Invalid, "the extent at %d is not valid, or does not follow the one before", e.GetOffset())
		}
		if err := c.insert(n.GetContent(), span); err != nil {
			return err
		}
		end = span.End()
	}
	if end != n.GetSize() {
		return errs.Errorf(errs.Invalid, "a copy of %d bytes has %d", n.GetSize(), end)
	}
	if content.Released = false; len(content.GetHeaders()) == 0 {
		content.Headers = op.GetHeaders() // those of its object
	}
	if content.GetOrigin() != nil {
		c.leaveOrigin(n, content)
		return nil
	}
	c.save(key(contents, n.GetContent()), content)
	if k := c.key(string(content.GetObject())); !k.IsPending() && c.InodeOf(k).ID == n.ID {
		c.setTimer(k, n)
	}
	return nil
}

package tree

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/ufs"
)

// A file of the current round that is changed, renamed or removed before its upload leaves a copy of its
// inode in the record of its key. The content of that copy is pinned: it is not purged or released,
// and only appends change it in place. The target of a key is what the under-store gets next: the pinned
// state, or else the present one.

// IsPinned reports whether the target of k is not its present state.
func (k *Key) IsPinned() bool { return k.GetPinned() != nil }

// TargetLast returns the number of the change that has made the target of k.
func (k *Key) TargetLast() uint64 { return cmp.Or(k.GetPinned().GetLast(), k.GetLast()) }

// TargetWriter returns who has made that change. All changes from before the rounds have one writer.
func (k *Key) TargetWriter() uint64 { return cmp.Or(k.GetPinned().GetWriter(), k.GetWriter(), 1) }

func (k *Key) targetOr(present Inode) Inode {
	if k.IsPinned() {
		return Inode{k.GetPinned().GetId(), k.GetPinned().GetInode()}
	}
	if present.GetProvisional() && (len(k.GetTag()) > 0 || k.GetAttempt() != 0) { // the object of an earlier file is deleted meanwhile
		return Inode{}
	}
	return present
}

// Target returns the inode of the target of k; the zero value for a delete.
func (t *Tx) Target(k *Key) Inode { return k.targetOr(t.InodeOf(k)) }

// TargetState returns the state and the extended attributes of n, which is the target of k.
func (t *Tx) TargetState(k *Key, n Inode) (_ *api.TreeState, xattrs []*api.Xattr) {
	if k.IsPinned() {
		return k.GetPinned().GetState(), k.GetPinned().GetXattrs()
	}
	if n.GetXattrBytes() > 0 {
		all := t.Xattrs(n.ID)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			xattrs = append(xattrs, &api.Xattr{Name: []byte(name), Value: all[name]})
		}
	}
	return t.StateOf(n), xattrs
}

// mayPin is false for most files that are changed: those that are younger than the round.
func (c *change) mayPin(n Inode) bool {
	return n.GetLinks() > 0 && !n.IsDir() && n.GetVersion() <= c.volume.GetRounds().GetCut()
}

// pinAll comes before a change of the bytes or attributes of n.
func (c *change) pinAll(n Inode) {
	if c.mayPin(n) {
		for _, p := range slices.Collect(c.Paths(n)) {
			c.pinAt(p, n)
		}
	}
}

// pinAt comes before n loses one of its names.
func (c *change) pinAt(p string, n Inode) {
	if c.mayPin(n) {
		c.pin(c.key(p), n)
	}
}

// pin keeps n as the target of k, if the round needs that. touchKey must follow.
func (c *change) pin(k *Key, n Inode) {
	rounds := c.volume.GetRounds()
	if !c.mayPin(n) || k.IsPinned() || !k.GetPending().GetClosed() || k.GetLast() > rounds.GetCut() {
		return
	}
	pinned := &api.TreePinned{Id: n.ID, Inode: proto.CloneOf(n.TreeInode), Last: k.GetLast(), Writer: k.TargetWriter()}
	pinned.State, pinned.Xattrs = c.TargetState(k, n)
	pinned.Inode.Parent, pinned.Inode.Name = c.volume.GetRoot(), []byte(k.Name) // as if it was removed
	k.Pinned = pinned
	c.put(k.pinRow(), nil)
	rounds.PinnedKeys++
	rounds.PinnedBytes += n.GetSize()
	c.saveKey(k, n)
}

func (c *change) unpin(k *Key) {
	c.delete(k.pinRow())
	c.volume.Rounds.PinnedKeys--
	c.volume.Rounds.PinnedBytes -= k.GetPinned().GetInode().GetSize()
	k.Pinned = nil
}

func (k *Key) pinRow() string {
	return key(pins, k.Volume, k.GetPinned().GetInode().GetContent()) + k.Name
}

func (t *Tx) isPinned(volume, content uint64) bool {
	return content != 0 && t.hasLonger(key(pins, volume, content))
}

// Pins reports whether a round needs the bytes of an inode or a content.
func (t *Tx) Pins(id uint64) bool {
	if !t.hasLonger(key(pins)) {
		return false
	} else if n, _ := t.Inode(id); n.Exists() {
		return t.isPinned(n.GetVolume(), n.GetContent())
	}
	return t.isPinned(load[api.TreeContent](t, key(contents, id)).GetVolume(), id)
}

// overwritesPinned reports whether a commit would change pinned bytes of n. If it truncates, n shows that already.
func (c *change) overwritesPinned(n Inode, op *api.TreeCommit) bool {
	overwrites := func(e *api.TreeExtent) bool { return e.GetOffset() < *cmp.Or(op.AppendFrom, &n.Size) }
	return c.volume.GetRounds().GetPinnedKeys() > 0 && c.isPinned(n.GetVolume(), n.GetContent()) &&
		(n.GetSince() == n.GetVersion() || slices.ContainsFunc(op.GetExtents(), overwrites))
}

// Rivals returns the keys of the other kind, file or directory, at the path of k and above it.
func (t *Tx) Rivals(k *Key) (all []*Key) {
	if !k.IsDir() {
		all = append(all, t.Key(k.Volume, k.Name+"/"))
	}
	for p := k.Name; strings.Contains(p, "/"); {
		p, _ = ufs.Split(p)
		all = append(all, t.Key(k.Volume, p))
	}
	return all
}

// isDisplaced reports whether a rival is in the way of a pinned state.
func (t *Tx) isDisplaced(k *Key) bool {
	return k.IsPinned() && slices.ContainsFunc(t.Rivals(k), func(rival *Key) bool { return rival.IsPending() || t.InodeOf(rival).Exists() })
}

package tree

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/attr"
	"millrace/ufs"
)

// How changes of a tree with write-back make keys pending. In other trees these do nothing.

const (
	// MaxKey bounds the length of a path under write-back, in bytes.
	MaxKey = 4096
	// setTime is how far from the present a time of modification must be to count as one that was set.
	setTime = time.Minute

	unsetAll = attr.UnsetMode | attr.UnsetUID | attr.UnsetGID
)

// closing says whether a change is one that its writer is done with.
type closing uint8

const (
	closed closing = iota
	stillOpen
	asBefore // the file is open if it was
)

func closedUnless(open bool) closing {
	if open {
		return stillOpen
	}
	return closed
}

func (k *Key) isOpen() bool { return k.IsPending() && !k.GetPending().GetClosed() }

// reopen has all pending changes of k wait for the close of its file.
func (k *Key) reopen() {
	for _, b := range []*api.TreeBacklog{k.GetPending(), k.GetNext(), k.GetPinned().GetNext()} {
		if b != nil {
			b.Closed = false
		}
	}
}

// StateOf returns what an object of n depends on; nil if n does not exist.
func (t *Tx) StateOf(n Inode) *api.TreeState {
	if !n.Exists() {
		return nil
	}
	state, b := &api.TreeState{HasAcl: n.HasACL()}, make([]byte, 0, 64)
	for _, v := range []uint32{n.GetMode(), n.GetUid(), n.GetGid(), n.GetUnset()} {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	if !n.IsDir() {
		state.Content, state.Version, b = n.GetContent(), n.GetVersion(), binary.BigEndian.AppendUint64(b, uint64(n.GetMtimeNs()))
	}
	if n.GetXattrBytes() > 0 {
		all := t.Xattrs(n.ID)
		for _, name := range slices.Sorted(maps.Keys(all)) {
			b = append(binary.BigEndian.AppendUint32(append(b, name+"\x00"...), uint32(len(all[name]))), all[name]...)
		}
	}
	if n.HasACL() {
		b = slices.Concat(b, n.GetAcl(), []byte{0}, n.GetDefaultAcl())
	}
	state.Attrs = xxhash.Sum64(b)
	return state
}

func setBy(a *api.AttrChange) (set attr.Unset) {
	for i, value := range []*uint32{a.Mode, a.Uid, a.Gid} { // in the order of the bits
		if value != nil {
			set |= 1 << i
		}
	}
	if len(a.GetAcl())+len(a.GetDefaultAcl()) > 0 {
		set |= attr.UnsetMode
	}
	return set
}

// isChangedBy reports whether a gives n an attribute that a listing of its under-store would not tell.
func (n Inode) isChangedBy(a *api.AttrChange, nowNs int64) bool {
	if a == nil {
		return false
	}
	differs := func(to *uint32, from uint32) bool { return to != nil && *to != from }
	return attr.Unset(n.GetUnset())&setBy(a) != 0 || len(a.GetXattrs()) > 0 ||
		n.permissions().With(wire.ToChange(a)) != n.permissions() || differs(a.Uid, n.GetUid()) || differs(a.Gid, n.GetGid()) ||
		a.MtimeNs != nil && time.Unix(0, nowNs).Sub(time.Unix(0, a.GetMtimeNs())).Abs() > setTime
}

func (c *change) noteMade(n Inode, at place, op *api.TreeMake) {
	if !c.volume.GetWriteBack() {
		return
	}
	n.Own = n.IsDir()
	n.Plain = (n.IsDir() || n.Type() == syscall.S_IFREG) && (op.GetPlain() || proto.Size(op.GetAttr()) == 0) && len(at.dir.GetDefaultAcl()) == 0
	if c.saveInode(n); !op.GetUnnamed() {
		c.noteNamed(n, at, !op.GetOpen() || n.Type() != syscall.S_IFREG)
	}
}

// noteNamed follows the first name of an inode.
func (c *change) noteNamed(n Inode, at place, closed bool) {
	k := c.key(KeyName(at.path, n))
	k.reopen() // a pending delete is replaced by this file's upload
	c.touchKey(k, n, &api.TreeBacklog{Closed: closed})
}

func (c *change) noteLinked(n Inode, at place) {
	if c.volume.GetWriteBack() {
		first := c.key(c.Path(n.GetParent(), string(n.GetName())))
		c.touchKey(c.key(at.path), n, &api.TreeBacklog{
			Order: first.GetPending().GetOrder(), SinceNs: first.GetPending().GetSinceNs(), Closed: !first.isOpen(),
		})
	}
}

func (c *change) noteRemoved(at place) {
	if c.volume.GetWriteBack() {
		c.forgetConflict(at.path)
		c.touchKey(c.key(KeyName(at.path, at.there)), Inode{}, &api.TreeBacklog{Closed: true})
		c.noteLeft(at)
	}
}

// noteLeft follows a name that was removed or renamed. If that was the last one of an implied
// directory, no upload may have brought the directory about.
func (c *change) noteLeft(at place) {
	p, _ := ufs.Split(at.path)
	if k := c.key(p + "/"); p != "" && k.GetStored() == nil && !k.IsPending() && !c.HasChildren(at.dir) {
		c.touchKey(k, at.dir, &api.TreeBacklog{Closed: true})
	}
	c.watchIfEmpty(at)
}

// noteChanged follows a change of an inode's bytes or attributes.
func (c *change) noteChanged(n Inode, how closing) {
	if !c.volume.GetWriteBack() || n.GetLinks() == 0 || n.GetParent() == 0 {
		return
	}
	for _, p := range slices.Collect(c.Paths(n)) {
		k := c.key(KeyName(p, n))
		c.touchKey(k, n, &api.TreeBacklog{Closed: how == closed || how == asBefore && !k.isOpen()})
	}
}

// touchKey enters a change of a key, which has n now. The change counts from now on, unless it
// says since when.
func (c *change) touchKey(k *Key, n Inode, change *api.TreeBacklog) {
	if !n.GetProvisional() {
		c.guardPointer(k, n)
	}
	if k.Last, k.ChangedNs, k.Evicted = c.nextNumber(), c.now, false; !k.IsPinned() {
		k.Refusal = nil
	}
	change.Order, change.SinceNs = cmp.Or(change.GetOrder(), k.GetLast()), cmp.Or(change.GetSinceNs(), c.now)
	c.noteWriter(k, n, change)
	if k.Pending = joined(k.GetPending(), change); k.GetAttempt() != 0 {
		k.Next = joined(k.GetNext(), change)
	}
	if n.GetProvisional() {
		k.reopen()
	}
	c.review(k, n)
}

func joined(a, b *api.TreeBacklog) *api.TreeBacklog {
	if a == nil {
		a = b
	}
	return &api.TreeBacklog{
		Order: min(a.GetOrder(), b.GetOrder()), SinceNs: min(a.GetSinceNs(), b.GetSinceNs()), Closed: a.GetClosed() || b.GetClosed(),
		FirstWrite: cmp.Or(a.GetFirstWrite(), b.GetFirstWrite()),
	}
}

// review saves a pending key that has n. It stops being pending if the under-store has that already.
func (c *change) review(k *Key, n Inode) {
	if reader := c.Reader(k); reader.Exists() && reader.ID != n.ID {
		c.readElsewhere(reader, k)
	}
	certain := k.GetAttempt() == 0 && len(k.GetUnanswered()) == 0 && !k.IsPinned()
	switch {
	case certain && !n.Exists() && len(k.GetTag()) == 0 && k.GetSettled() == 0 && k.GetAttemptNs() == 0:
		c.deleteKey(k)
	case certain && !n.Exists() && len(k.GetTag()) == 0, certain && len(k.GetTag()) > 0 && k.GetStored() != nil && proto.Equal(k.GetStored(), c.StateOf(n)):
		c.settle(k, n)
		c.pointAt(n, k)
	default:
		c.saveKey(k, n)
	}
}

// settle saves a key whose present state the under-store has.
func (c *change) settle(k *Key, n Inode) {
	if n.GetProvisional() { // its upload is yet to come
		k.Settled, k.SettledNs = c.nextNumber(), c.now
		c.saveKey(k, n)
		return
	}
	if k.Pending, k.Next, k.Refusal, k.Settled, k.SettledNs = nil, nil, nil, c.nextNumber(), c.now; !n.Exists() {
		k.Stored = nil
	}
	c.setTimer(k, n)
}

package tree

import (
	"bytes"
	"slices"

	"millrace/api"
	"millrace/ufs"
)

// maxUnanswered bounds the unanswered attempts that a key remembers. The object of an older one
// would be taken for that of somebody else.
const maxUnanswered = 64

func (c *change) stepAll(steps []*api.TreeKeyStep) {
	c.result.Attempts = make([]uint64, len(steps))
	for i, step := range steps {
		if c.get(key(keys, c.op.GetVolume())+string(step.GetKey())) == nil {
			continue
		}
		k := c.key(string(step.GetKey()))
		switch n := c.InodeOf(k); step.GetKind() {
		case api.TreeKeyStep_KIND_BEGIN:
			c.result.Attempts[i] = c.begin(k, n)
		case api.TreeKeyStep_KIND_CHECKED:
			c.checked(k, n, step)
		case api.TreeKeyStep_KIND_COMPARED:
			c.compared(k, n, step)
		case api.TreeKeyStep_KIND_CLOSE:
			c.closeKey(k, n)
		case api.TreeKeyStep_KIND_TIDY:
			c.tidy(k, n, step.GetInUse())
		case api.TreeKeyStep_KIND_EVICT:
			c.evict(k, n)
		case api.TreeKeyStep_KIND_DISCARD:
			c.discardKey(k, n)
		case api.TreeKeyStep_KIND_FORGET:
			c.forgetConflict(k.Name)
		default:
			c.end(k, n, step)
		}
	}
}

// begin returns the number of a new attempt; 0 if none is needed. One that is still under way was
// begun by an earlier leader, or its end was not recorded.
func (c *change) begin(k *Key, n Inode) uint64 {
	if !k.IsPending() || c.volume.GetSuspended() {
		return 0
	}
	if k.GetAttempt() != 0 {
		c.giveUp(k)
	}
	if k.Attempt, k.Next = 0, nil; c.isDisplaced(k) {
		c.abandonRound(k)
		c.review(k, n)
		return 0
	}
	k.Attempt, k.AttemptNs, k.Next = c.nextNumber(), c.now, k.GetPinned().GetNext()
	c.saveKey(k, n)
	if k.targetOr(n).Exists() {
		c.bringAbout(k)
	}
	return k.GetAttempt()
}

// bringAbout notes that the directories above k may exist in the under-store, as they do with its
// object. Those that were removed are deleted again, for the same flushes that wait for k's next state.
func (c *change) bringAbout(k *Key) {
	for dir, _ := ufs.Split(k.Path()); dir != ""; dir, _ = ufs.Split(dir) {
		above := c.key(dir + "/")
		if len(above.GetTag()) > 0 || above.GetEvicted() {
			return
		}
		above.Tag = []byte(ufs.DirVersion)
		if n := c.InodeOf(above); n.Exists() {
			c.saveKey(above, n)
		} else {
			c.touchKey(above, n, &api.TreeBacklog{Order: k.GetPinned().GetNext().GetOrder(), Closed: true})
		}
	}
}

func (c *change) giveUp(k *Key) {
	k.Unanswered, k.UnansweredNs = append(k.Unanswered[max(len(k.GetUnanswered())+1-maxUnanswered, 0):], k.GetAttempt()), c.now
	if k.IsDir() {
		k.Tag = []byte(ufs.DirVersion)
	}
}

// noteLink keeps the version of a symbolic link while an attempt may make it.
func (k *Key) noteLink(n Inode) {
	if k.GetAttempt() == 0 && len(k.GetUnanswered()) == 0 {
		k.Links = nil
	} else if k.GetAttempt() != 0 && len(n.GetTarget()) > 0 {
		if version := []byte(ufs.LinkVersion(string(n.GetTarget()))); !k.hasLink(version) {
			k.Links = append(k.Links[max(len(k.GetLinks())+1-maxUnanswered, 0):], version)
		}
	}
}

func (k *Key) hasLink(version []byte) bool {
	return slices.ContainsFunc(k.GetLinks(), func(link []byte) bool { return bytes.Equal(link, version) })
}

// IsOwn reports whether an unanswered attempt has made a version that was found in place of the recorded
// one. maker is the attempt whose ID it bears.
func (k *Key) IsOwn(version []byte, maker uint64) bool {
	return slices.Contains(k.GetUnanswered(), maker) || len(k.GetUnanswered()) > 0 && k.hasLink(version) && !bytes.Equal(version, k.GetTag())
}

func (c *change) closeKey(k *Key, n Inode) {
	for _, b := range []*api.TreeBacklog{k.GetPending(), k.GetNext()} {
		if b != nil {
			b.Closed = !n.GetProvisional()
		}
	}
	c.saveKey(k, n)
}

// end enters the outcome of an attempt.
func (c *change) end(k *Key, n Inode, step *api.TreeKeyStep) {
	if k.GetAttempt() == 0 || k.GetAttempt() != step.GetAttempt() {
		return
	}
	kind, next, changed := step.GetKind(), k.GetNext(), k.TargetLast() != step.GetLast()
	if kind == api.TreeKeyStep_KIND_UNANSWERED || kind == api.TreeKeyStep_KIND_STALE && step.GetMaker() == k.GetAttempt() {
		c.giveUp(k)
	}
	k.Attempt, k.Next = 0, nil
	switch {
	case kind == api.TreeKeyStep_KIND_STALE:
		k.Refusal = nil
		c.found(k, n, step)
	case kind == api.TreeKeyStep_KIND_STORED:
		k.Tag, k.Size, k.Stored, k.Refusal = step.GetObject().GetTag(), step.GetObject().GetSize(), step.GetState(), nil
		c.stored(k, n, next, changed)
	case kind == api.TreeKeyStep_KIND_REFUSED && !changed:
		k.Refusal = step.GetRefusal()
		c.saveKey(k, n)
	default:
		k.Refusal = nil
		c.review(k, n)
	}
}

// stored follows a success. next is what has changed since the attempt began.
func (c *change) stored(k *Key, n Inode, next *api.TreeBacklog, changed bool) {
	if n.Exists() {
		c.pointAt(n, k)
	}
	if !changed && k.IsPinned() {
		next = k.GetPinned().GetNext()
		c.unpin(k)
	} else if !changed {
		c.settle(k, n)
		return
	}
	if k.Pending = next; k.IsDir() {
		k.Tag = []byte(ufs.DirVersion) // an upload below it may have overtaken its delete
	}
	c.review(k, n)
}

// takeOwn records what an unanswered attempt has left at k, and reports whether step has found such.
// A delete leaves no ID, so an object that is missing counts too, unless a file needs its bytes.
func (c *change) takeOwn(k *Key, step *api.TreeKeyStep) bool {
	object, isRead := step.GetObject(), c.Reader(k).Exists()
	switch {
	case k.IsOwn(object.GetTag(), step.GetMaker()):
		k.Unanswered = slices.DeleteFunc(k.GetUnanswered(), func(attempt uint64) bool { return attempt == step.GetMaker() })
		c.bringAbout(k)
	case len(k.GetUnanswered()) == 0 || len(object.GetTag()) > 0 || len(k.GetTag()) == 0 || isRead:
		return false
	}
	if k.Tag, k.Size = object.GetTag(), object.GetSize(); isRead { // then no attempt has had other bytes
		k.Stored.Attrs = 0
	} else {
		k.Stored = nil
	}
	return true
}

// found follows an attempt that has met another version than the recorded one.
func (c *change) found(k *Key, n Inode, step *api.TreeKeyStep) {
	gone := len(step.GetObject().GetTag()) == 0
	hadBytes := k.GetStored() != nil && k.GetStored().GetVersion() == n.GetVersion()
	if c.takeOwn(k, step) {
		c.saveKey(k, n)
		return
	}
	switch c.abandonRound(k); {
	case !n.Exists():
		c.forgetObject(k, n)
		c.settle(k, n)
	case n.IsDir(): // a file is in its way, as the next check finds
		k.Tag, k.Stored = []byte(ufs.DirVersion), c.StateOf(n)
		c.settle(k, n)
	case hadBytes: // only attributes were pending
		c.drop(k, n)
	case gone:
		c.forgetObject(k, n)
		c.saveKey(k, n)
	default:
		c.moveAside(k, n)
	}
}

// compared treats a change that a restore has brought back as an attempt would that meets the same object.
func (c *change) compared(k *Key, n Inode, step *api.TreeKeyStep) {
	switch {
	case !c.volume.GetSuspended() || k.GetSettled() > step.GetLast():
		return
	case k.IsDir(): // the under-store has it, and so may have names in it that the tree lacks
		if n.Exists() {
			k.Tag = []byte(ufs.DirVersion)
			c.saveKey(k, n)
		}
		return
	case !k.IsPending():
		return
	}
	if k.GetAttempt() != 0 {
		c.giveUp(k)
	}
	k.Attempt, k.Next, k.Refusal = 0, nil, nil
	c.found(k, n, step)
}

// checked follows a lookup in the under-store that began when the counter was at step.last.
func (c *change) checked(k *Key, n Inode, step *api.TreeKeyStep) {
	switch {
	case k.GetAttempt() != 0 || k.GetSettled() > step.GetLast() || c.volume.GetUnbound():
	case c.takeOwn(k, step):
		c.pin(k, n)
		c.touchKey(k, n, &api.TreeBacklog{Closed: true})
	case k.IsPending() || !n.Exists() || string(step.GetObject().GetTag()) == k.Version():
	case n.IsDir():
		c.dropBelow(k, step.GetLast())
	default:
		c.drop(k, n)
	}
}

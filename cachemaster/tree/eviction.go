package tree

import (
	"slices"
	"time"

	"millrace/api"
	"millrace/ufs"
)

// What becomes of keys that are not pending: their segments are released, their inodes leave the
// tree, and their records are deleted.

const (
	// A file keeps its segments for a while after its upload, so that the next append needs no copy-up.
	// A large one needs the space back sooner.
	keepSegments      = 2 * time.Minute
	keepLargeSegments = 10 * time.Second
	largeFile         = 64 << 20
	// keepInode is for how long the tree keeps what has no attributes of its own.
	keepInode = 24 * time.Hour
	// keepRecord is for how long a key without an inode stays, for the listings that are under way.
	keepRecord = 10 * time.Minute

	// A key with unanswered attempts is checked for their objects, at growing intervals.
	watchUpload, watchDelete = 15 * time.Minute, 24 * time.Hour
	firstCheck, lastCheck    = 10 * time.Second, time.Hour

	// maxDropped bounds the inodes that leave the tree with their directory in one step.
	maxDropped = 4096
)

// setTimer saves a key that is not pending, with the time of its next step.
func (c *change) setTimer(k *Key, n Inode) {
	hasSegments := n.GetSize() > 0 && !c.isReleased(n)
	switch {
	case len(k.GetUnanswered()) > 0:
		k.DueNs = c.now + min(max(c.now-k.GetUnansweredNs(), int64(firstCheck)), int64(lastCheck))
	case !n.Exists():
		k.DueNs = c.now + int64(keepRecord)
	case hasSegments && n.GetSize() >= largeFile:
		k.DueNs = c.now + int64(keepLargeSegments)
	case hasSegments:
		k.DueNs = c.now + int64(keepSegments)
	case n.GetPlain():
		k.DueNs = max(k.GetSettledNs()+int64(keepInode), c.now+int64(keepSegments))
	default:
		k.DueNs = 0
	}
	c.saveKey(k, n)
}

// HasChildren reports whether n is a directory that is not empty.
func (t *Tx) HasChildren(n Inode) bool { return n.IsDir() && len(t.rests(key(entries, n.ID), 1)) > 0 }

func (c *change) tidy(k *Key, n Inode, inUse bool) {
	switch age := time.Duration(c.now - k.GetUnansweredNs()); {
	case !k.In(Uploaded) && (!k.In(Timers) || k.GetDueNs() > c.now):
	case len(k.GetUnanswered()) > 0:
		if age > watchDelete || age > watchUpload && n.Exists() {
			k.Unanswered = nil
		}
		c.setTimer(k, n)
	case n.Exists():
		c.tidyInode(k, n, inUse)
	case k.IsDir() && c.HasKeys(k.Volume, k.Name): // an object that comes late would bring it back
		c.setTimer(k, n)
	default:
		c.deleteKey(k)
	}
}

func (c *change) tidyInode(k *Key, n Inode, inUse bool) {
	switch {
	case inUse, n.IsDir() && !c.HasChildren(n) && c.HasPendingBelow(k): // lists hide a deleted name only in a directory of the tree
	case n.GetSize() > 0 && !c.isReleased(n):
		c.releaseSegments(n, k)
	case c.HasChildren(n): // the last one to leave sets its timer again
		k.DueNs = 0
		c.saveKey(k, n)
		return
	case n.GetPlain() && (n.IsDir() || n.GetLinks() == 1) && k.MayLeave(c.now):
		c.drop(k, n)
		return
	case n.GetLinks() > 1:
		k.SettledNs = c.now
	}
	c.setTimer(k, n)
}

// MayLeave reports whether the inode of k has been unchanged for long enough to leave the tree.
func (k *Key) MayLeave(nowNs int64) bool { return nowNs >= k.GetSettledNs()+int64(keepInode) }

// drop takes a name out of the tree, so that the under-store shows what it has there. n has no children.
func (c *change) drop(k *Key, n Inode) {
	if c.forgetObject(k, n); n.Exists() {
		c.takeName(k, n)
	}
	k.Evicted = true
	c.settle(k, Inode{})
}

func (c *change) takeName(k *Key, n Inode) {
	dirPath, name := ufs.Split(k.Path())
	at := place{dir: c.At(k.Volume, dirPath), name: name, there: n, path: k.Path()}
	mtime, ctime := at.dir.GetMtimeNs(), at.dir.GetCtimeNs()
	n.Dropped = n.GetLinks() == 1
	c.check(c.remove(at))
	c.forgetConflict(k.Name)
	at.dir.MtimeNs, at.dir.CtimeNs = mtime, ctime
	c.saveInode(at.dir)
	c.disown(at.dir)
	c.watchIfEmpty(at)
}

// watchIfEmpty sets the timer of a directory if the name that it has lost was its last.
func (c *change) watchIfEmpty(at place) {
	if p, _ := ufs.Split(at.path); p != "" && at.dir.GetPlain() {
		if k := c.key(p + "/"); k.In(noQueue) && !c.HasChildren(at.dir) {
			c.setTimer(k, at.dir)
		}
	}
}

// dropBelow drops a directory that the under-store lacked when the counter was at seen, with what
// it should have had below it by then.
func (c *change) dropBelow(dir *Key, seen uint64) {
	for _, name := range slices.Backward(c.DroppedWith(dir, seen)) {
		k := c.key(name)
		if n := c.InodeOf(k); !c.HasChildren(n) {
			c.drop(k, n)
		}
	}
}

// DroppedWith returns the keys that leave the tree when a check, begun at seen, finds a directory gone.
func (t *Tx) DroppedWith(dir *Key, seen uint64) (gone []string) {
	for k := range t.Keys(dir.Volume, dir.Name, "") {
		if !k.IsPending() && k.GetSettled() <= seen && t.InodeOf(k).Exists() {
			if gone = append(gone, k.Name); len(gone) == maxDropped {
				break
			}
		}
	}
	return gone
}

// BacksPendingLink reports whether the object of k has the only copy of the bytes of a hard link
// that waits for its upload.
func (t *Tx) BacksPendingLink(k *Key) bool {
	n := t.Reader(k)
	return n.GetLinks() > 1 && slices.ContainsFunc(slices.Collect(t.Paths(n)), func(p string) bool {
		return p != k.Name && t.Key(k.Volume, p).IsPending()
	})
}

func (c *change) evict(k *Key, n Inode) {
	if n.GetLinks() > 1 && c.Reader(k).Exists() {
		c.readElsewhere(n, k)
	}
	if k.IsPending() || c.HasChildren(n) || k.IsDir() && c.HasPendingBelow(k) || n.GetLinks() > 1 && c.Reader(k).Exists() { // the others go first
		return
	}
	if n.Exists() {
		c.drop(k, n)
	}
	c.deleteKey(k)
}

// MayDiscard reports whether k is pending, and nothing that is pending depends on it.
func (t *Tx) MayDiscard(k *Key) bool {
	if reader := t.Reader(k); reader.Exists() && reader.ID != t.InodeOf(k).ID {
		if own := t.Key(k.Volume, t.Path(reader.GetParent(), string(reader.GetName()))); own.IsPending() {
			return false
		}
	}
	return k.IsPending() && !(k.IsDir() && t.HasPendingBelow(k))
}

// discardKey gives up what is pending of a key. If that is a rename, the old name stays too.
func (c *change) discardKey(k *Key, n Inode) {
	if !c.MayDiscard(k) {
		return
	} else if k.IsPinned() { // its present state has not been tried
		c.abandonRound(k)
		c.review(k, n)
		return
	}
	if source, _ := c.ObjectOf(n.GetContent()); source != nil && source.Name != k.Name && n.GetLinks() == 1 {
		defer func() {
			if source = c.key(source.Name); source.GetAttempt() == 0 && !c.InodeOf(source).Exists() {
				c.discardKey(source, Inode{})
			}
		}()
	}
	k.Attempt, k.Unanswered = 0, nil
	if c.HasChildren(n) {
		k.Tag, k.Stored = []byte(ufs.DirVersion), &api.TreeState{}
		c.settle(k, n)
		return
	}
	c.drop(k, n)
}

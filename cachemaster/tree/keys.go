package tree

import (
	"iter"
	"path"
	"slices"
	"strings"

	"millrace/api"
	"millrace/ufs"
)

// Queue says what a key waits for. Each is a range of the table of queues, in its own order.
type Queue uint32

// The queues. Their numbers are stored.
const (
	noQueue Queue = iota
	// Uploads go in parallel. They are in the order of their oldest changes.
	Uploads
	// Open are files that their writers have not closed, in the same order.
	Open
	// Barriers are deletes, in the order of their last changes. Without rounds, commit markers are among them.
	Barriers
	// Refused are in the order of their names.
	Refused
	// Timers are keys that are not pending, in the order in which they are due.
	Timers
	// Replacements are new bytes for existing objects, and symbolic links, in the order of their last changes.
	Replacements
	// Markers are commit markers and pointers, in the same order.
	Markers
	// Uploaded are Timers of files that still have segments. The leader chooses their time by the free space.
	Uploaded
)

// Key is the record of a name of an under-store with write-back. That of a directory ends in a
// slash, so that keys are in the order of listings. The root has none.
type Key struct {
	Volume uint64
	Name   string
	*api.TreeKey

	saved keyIndex
}

// keyIndex is what the other tables have of a key.
type keyIndex struct {
	queued, lane         string
	keys, bytes, refused int64
}

// KeyName returns the name of the key for an inode at a path.
func KeyName(p string, n Inode) string {
	if n.IsDir() {
		return p + "/"
	}
	return p
}

// IsDir reports whether k is that of a directory.
func (k *Key) IsDir() bool { return strings.HasSuffix(k.Name, "/") }

// Path returns the name without its slash.
func (k *Key) Path() string { return strings.TrimSuffix(k.Name, "/") }

// IsPending reports whether the under-store lacks the key's present state.
func (k *Key) IsPending() bool { return k.GetPending() != nil }

// In reports whether k is in a queue.
func (k *Key) In(q Queue) bool { return Queue(k.GetQueue()) == q }

// Version returns what the under-store should have at a key with an inode that is not pending.
func (k *Key) Version() string {
	if k.IsDir() {
		return ufs.DirVersion
	}
	return string(k.GetTag())
}

// Object returns the recorded version.
func (k *Key) Object() *api.StoredObject {
	return &api.StoredObject{Path: []byte(k.Path()), Tag: k.GetTag(), Size: k.GetSize()}
}

// Position returns where k is in its queue; see Tx.Queued.
func (k *Key) Position() string {
	var rank uint64
	switch Queue(k.GetQueue()) {
	case Uploads, Open:
		rank = k.GetPending().GetOrder()
	case Barriers, Replacements, Markers:
		rank = k.TargetLast()
	case Timers, Uploaded:
		rank = uint64(k.GetDueNs())
	case Refused, noQueue:
	}
	return string(encodeNumber(rank)) + k.Name
}

func (k *Key) index() (x keyIndex) {
	if !k.In(noQueue) {
		x.queued = key(queues, k.Volume, uint64(k.GetQueue())) + k.Position()
	}
	if k.GetLane() != 0 {
		x.lane = key(lanes, k.Volume, uint64(k.GetQueue()), k.GetLane()) + k.Position()
	}
	if k.IsPending() {
		x.keys, x.bytes = 1, k.GetBytes()
	}
	if k.In(Refused) {
		x.refused = 1
	}
	return x
}

func newKey(volume uint64, name string, record *api.TreeKey) *Key {
	k := &Key{Volume: volume, Name: name, TreeKey: record}
	k.saved = k.index()
	return k
}

// Key returns the record of a key; an empty one if there is none.
func (t *Tx) Key(volume uint64, name string) *Key {
	record := load[api.TreeKey](t, key(keys, volume)+name)
	if record == nil {
		record = &api.TreeKey{}
	}
	return newKey(volume, name, record)
}

// InodeOf returns what the tree has at a key; the zero value if that is nothing, or of the other kind.
func (t *Tx) InodeOf(k *Key) Inode {
	if n := t.At(k.Volume, k.Path()); n.IsDir() == k.IsDir() {
		return n
	}
	return Inode{}
}

// Keys yields the keys that begin with prefix, from prefix+from on.
func (t *Tx) Keys(volume uint64, prefix, from string) iter.Seq[*Key] {
	return func(yield func(*Key) bool) {
		for rest, value := range t.scan(key(keys, volume)+prefix, from) {
			if !yield(newKey(volume, prefix+rest, decode[api.TreeKey](t, value))) {
				return
			}
		}
	}
}

// HasKeys reports whether a key begins with prefix, and is longer.
func (t *Tx) HasKeys(volume uint64, prefix string) bool {
	return t.hasLonger(key(keys, volume) + prefix)
}

func (t *Tx) hasLonger(prefix string) bool {
	for range t.scan(prefix, "\x00") {
		return true
	}
	return false
}

// Pending is Keys for those that are pending.
func (t *Tx) Pending(volume uint64, prefix, from string) iter.Seq[*Key] {
	return func(yield func(*Key) bool) {
		for rest := range t.scan(key(pendingKeys, volume)+prefix, from) {
			if !yield(t.Key(volume, prefix+rest)) {
				return
			}
		}
	}
}

// HasPendingBelow reports whether a key below that of a directory is pending.
func (t *Tx) HasPendingBelow(dir *Key) bool {
	return t.hasLonger(key(pendingKeys, dir.Volume) + dir.Name)
}

// Queued yields the keys of a queue that follow a position; all for "".
func (t *Tx) Queued(volume uint64, q Queue, after string) iter.Seq[*Key] {
	return func(yield func(*Key) bool) {
		for rest := range t.scan(key(queues, volume, uint64(q)), after+"\x00") {
			if !yield(t.Key(volume, rest[numberSize:])) {
				return
			}
		}
	}
}

// RefusedBelow yields the refused keys that begin with prefix.
func (t *Tx) RefusedBelow(volume uint64, prefix string) iter.Seq[*Key] {
	return func(yield func(*Key) bool) {
		for rest := range t.scan(key(queues, volume, uint64(Refused), 0)+prefix, "") {
			if !yield(t.Key(volume, prefix+rest)) {
				return
			}
		}
	}
}

func (c *change) key(name string) *Key { return c.Key(c.op.GetVolume(), name) }

// saveKey saves the record of a key that has n, and puts it into its queue.
func (c *change) saveKey(k *Key, n Inode) {
	target := k.targetOr(n)
	k.Queue, k.Bytes = uint32(c.queueFor(k, target)), 0
	if k.IsPending() {
		k.Bytes = n.GetSize()
	}
	k.noteLink(target)
	c.noteOrder(k, target)
	c.save(key(keys, k.Volume)+k.Name, k.TreeKey)
	c.reindex(k, k.index())
}

func (c *change) deleteKey(k *Key) {
	c.volume.Forgotten = max(c.volume.GetForgotten(), k.GetSettled())
	c.delete(key(keys, k.Volume) + k.Name)
	c.reindex(k, keyIndex{})
}

func (c *change) queueFor(k *Key, n Inode) Queue {
	switch {
	case !k.IsPending() && k.GetDueNs() == 0:
		return noQueue
	case !k.IsPending() && c.volume.GetRounds() != nil && len(k.GetUnanswered()) == 0 && n.GetSize() > 0 && !c.isReleased(n):
		return Uploaded
	case !k.IsPending():
		return Timers
	case len(k.GetRefusal()) > 0:
		return Refused
	case !n.Exists():
		return Barriers
	case !k.GetPending().GetClosed() && !k.IsPinned():
		return Open
	case c.volume.GetRounds() != nil:
		return c.queueInRound(k, n)
	case isMarker(c.volume, k.Name):
		return Barriers
	default:
		return Uploads
	}
}

func isMarker(v *api.TreeVolume, name string) bool {
	_, base := ufs.Split(name)
	return base != "" && slices.ContainsFunc(v.GetMarkers(), func(pattern []byte) bool {
		matches, _ := path.Match(string(pattern), base) // it was checked when it was set
		return matches
	})
}

func (c *change) reindex(k *Key, now keyIndex) {
	was := k.saved
	c.moveRow(was.queued, now.queued)
	c.moveRow(was.lane, now.lane)
	if now.keys > was.keys {
		c.put(key(pendingKeys, k.Volume)+k.Name, nil)
	} else if now.keys < was.keys {
		c.delete(key(pendingKeys, k.Volume) + k.Name)
	}
	c.volume.PendingKeys += now.keys - was.keys
	c.volume.PendingBytes += now.bytes - was.bytes
	c.volume.RefusedKeys += now.refused - was.refused
	k.saved = now
}

// moveRow gives a row of an index another key. An empty key stands for no row.
func (t *Tx) moveRow(from, to string) {
	if from != to && from != "" {
		t.delete(from)
	}
	if from != to && to != "" {
		t.put(to, nil)
	}
}

package tree

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"strings"
	"syscall"

	"millrace/api"
	"millrace/ufs"
)

// Write-back uploads in rounds. A round has the pending changes up to one number, its cut. When it is
// done, the under-store has all that the tree had at that instant. A key that changes again meanwhile
// pins its state of then (pins.go). Package writeback orders the keys within a round.
//
// Abandoning a round is always safe, since its deletes come last. It only costs progress.

const (
	// maxUnpinned bounds the keys that one operation unpins.
	maxUnpinned = 1024
	// maxPointer is the size of the largest file that counts as a pointer.
	maxPointer = 4096
)

// isPointer reports whether a file is one by which training frameworks name their newest checkpoint.
func isPointer(name string, n Inode) bool {
	_, base := ufs.Split(name)
	return n.GetSize() <= maxPointer && (strings.HasPrefix(base, "latest") || slices.Contains([]string{"last.ckpt", "last_checkpoint", "checkpoint"}, base))
}

// IsPointer reports whether a key is among the Markers though the option markers does not name it.
func (t *Tx) IsPointer(k *Key) bool { return k.In(Markers) && !isMarker(t.Volume(k.Volume), k.Name) }

// lacks reports whether the under-store needs more of a file or link than its attributes.
func (k *Key) lacks(n Inode) bool {
	return n.Exists() && !n.IsDir() && k.GetStored().GetVersion() != n.GetVersion()
}

// queueInRound returns the queue of a key that is to get n.
func (c *change) queueInRound(k *Key, n Inode) Queue {
	switch {
	case isMarker(c.volume, k.Name), k.lacks(n) && isPointer(k.Name, n):
		return Markers
	case k.lacks(n) && (len(k.GetTag()) > 0 || n.Type() == syscall.S_IFLNK):
		return Replacements
	default:
		return Uploads
	}
}

// IsOrdered reports whether a key waits for other keys of its round.
func (k *Key) IsOrdered() bool { return k.In(Barriers) || k.In(Replacements) || k.In(Markers) }

// noteOrder gives a key that is to get n its lane, and a round if it needs one.
func (c *change) noteOrder(k *Key, n Inode) {
	if k.Lane = 0; c.volume.GetRounds() != nil && (k.In(Replacements) || k.In(Refused) && k.lacks(n)) {
		k.Lane = k.TargetWriter()
	}
	if k.IsOrdered() {
		c.needRound(k.GetLast())
	}
}

// noteWriter comes before a change joins the backlog of a key, which has n now.
func (c *change) noteWriter(k *Key, n Inode, change *api.TreeBacklog) {
	rounds := c.volume.GetRounds()
	if rounds == nil {
		return
	}
	if k.Writer = cmp.Or(c.op.GetWriter(), k.GetWriter()); n.Exists() {
		change.FirstWrite = k.GetLast()
	}
	if k.IsPinned() {
		k.Pinned.Next = joined(k.GetPinned().GetNext(), change)
	}
	if k.IsPending() && !k.In(Open) && !k.IsDir() { // the state that it had is gone, so no cut may come before this
		c.needRound(k.GetLast())
	}
}

// needRound has a change belong to the current round or the next one.
func (c *change) needRound(number uint64) {
	if r := c.volume.GetRounds(); r != nil && number > r.GetNext() {
		r.Next, r.NextSinceNs = number, cmp.Or(r.GetNextSinceNs(), c.now)
	}
}

// startRounds is for the first operation that has a writer.
func (c *change) startRounds() {
	if c.op.GetWriter() == 0 || c.volume.GetRounds() != nil {
		return
	}
	if c.volume.Rounds = (&api.TreeRounds{}); c.volume.GetPendingKeys() > 0 {
		c.needRound(c.Counter())
	}
	for _, rest := range c.rests(key(queues, c.op.GetVolume(), uint64(Barriers)), unlimited) {
		if name := rest[numberSize:]; isMarker(c.volume, name) { // it moves to its own queue
			k := c.key(name)
			c.saveKey(k, c.InodeOf(k))
		}
	}
}

// nextRound abandons what is left of the current round. The next one begins when no key is pinned.
func (c *change) nextRound() {
	r := c.volume.GetRounds()
	if r == nil {
		return
	}
	r.Repeated = r.GetRepeated() && r.GetCut() == 0
	for _, rest := range c.rests(key(pins, c.op.GetVolume()), maxUnpinned) {
		k := c.key(rest[numberSize:])
		c.abandonRound(k)
		c.review(k, c.InodeOf(k))
	}
	if r.GetPinnedKeys() == 0 {
		r.Cut, r.NextSinceNs = r.GetNext(), 0
	}
}

// abandonRound gives up the pinned state of a key, if it has one, and so the round. The caller saves the key.
func (c *change) abandonRound(k *Key) {
	if k.IsPinned() {
		c.unpin(k)
		c.volume.Rounds.Cut, k.Refusal = 0, nil
	}
}

// guardPointer abandons a round that would not delete a pointer after all, since n has taken its name.
// The old one would outlast what it names. That never happens twice in a row: a temporary file such as
// latest.tmp comes back in every round.
func (c *change) guardPointer(k *Key, n Inode) {
	r := c.volume.GetRounds()
	if k.In(Barriers) && k.GetLast() <= r.GetCut() && !r.GetRepeated() && n.Exists() && (n.Type() == syscall.S_IFLNK || isPointer(k.Name, n)) {
		r.Cut, r.Repeated = 0, true
	}
}

// Lanes yields the first key of each writer among the Replacements, or among the files that were Refused.
func (t *Tx) Lanes(volume uint64, q Queue) iter.Seq[*Key] {
	return func(yield func(*Key) bool) {
		for writer, more := uint64(0), true; more && writer != math.MaxUint64; {
			more = false
			for rest := range t.scan(key(lanes, volume, uint64(q)), string(encodeNumber(writer+1))) {
				writer, more = number(rest), yield(t.Key(volume, rest[2*numberSize:]))
				break
			}
		}
	}
}

// Lane yields the Replacements of one writer.
func (t *Tx) Lane(volume, writer uint64) iter.Seq[*Key] {
	return func(yield func(*Key) bool) {
		for rest := range t.scan(key(lanes, volume, uint64(Replacements), writer), "") {
			if !yield(t.Key(volume, rest[numberSize:])) {
				return
			}
		}
	}
}

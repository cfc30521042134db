package tree

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/ufs"
)

// What a rename does to the keys of a tree with write-back.

// MaxMoved bounds the names below a directory that is renamed: each costs the operation two keys.
const MaxMoved = 100_000

var errTooManyMoved error = errs.Errorf(errs.CrossStore, "more than %d files and directories were written in it lately", MaxMoved).
	WithHint("move them one by one, as mv does")

// movedKey is an inode on its way from one key to another.
type movedKey struct {
	n        Inode
	from, to string
	backlog  *api.TreeBacklog // which it takes along, so that no flush or marker overtakes it
}

// movedKeys comes before a rename, and returns the keys that it moves.
func (c *change) movedKeys(from, to place, op *api.TreeRename) (moved []movedKey, err error) {
	if !c.volume.GetWriteBack() || op.GetMadeBelow() {
		return nil, nil
	}
	if moved, err = c.keysBelow(from, to.path); op.GetExchange() && err == nil {
		back, err := c.keysBelow(to, from.path)
		return append(moved, back...), err
	}
	return moved, err
}

func (c *change) keysBelow(from place, to string) ([]movedKey, error) {
	moved := []movedKey{{n: from.there, from: KeyName(from.path, from.there), to: KeyName(to, from.there)}}
	for i := 0; i < len(moved); i++ {
		m := moved[i]
		if len(m.to) > MaxKey {
			return nil, errKeyTooLong
		}
		k := c.key(m.from)
		c.pin(k, m.n)
		moved[i].backlog = &api.TreeBacklog{Order: k.GetPending().GetOrder(), SinceNs: k.GetPending().GetSinceNs(), Closed: !k.isOpen()}
		for name, n := range c.Children(m.n.ID, "") {
			if moved = append(moved, movedKey{n: n, from: m.from + name, to: m.to + name}); len(moved) > MaxMoved {
				return nil, errTooManyMoved
			}
		}
	}
	if from.there.IsDir() {
		for k := range c.Keys(c.op.GetVolume(), moved[0].from, "") {
			if k.GetEvicted() && k.GetSettled() > c.op.GetBelow().GetSeen() { // it would stay behind
				return nil, errOutdated
			}
		}
	}
	return moved, nil
}

// noteMoved follows a rename. The new keys come first, of them the markers last and as they were
// committed. Then the old ones, each directory after what was in it.
func (c *change) noteMoved(moved []movedKey, from place) {
	if !c.volume.GetWriteBack() {
		return
	}
	defer c.noteLeft(from)
	rank := func(m movedKey) uint64 {
		if isMarker(c.volume, m.to) {
			return m.n.GetVersion()
		}
		return 0
	}
	arriving, taken := slices.Clone(moved), make(map[string]bool, len(moved))
	slices.SortStableFunc(arriving, func(a, b movedKey) int { return cmp.Compare(rank(a), rank(b)) })
	for _, m := range arriving {
		taken[m.to] = true
		c.forgetConflict(m.to)
		c.touchKey(c.key(m.to), m.n, m.backlog)
	}
	for _, m := range slices.Backward(moved) {
		if c.forgetConflict(strings.TrimSuffix(m.from, "/")); !taken[m.from] {
			c.touchKey(c.key(m.from), Inode{}, &api.TreeBacklog{Closed: true})
		}
	}
}

// CheckCarry comes before an under-store renames a directory itself. It refuses what the operation
// would, which cannot take that back.
func (t *Tx) CheckCarry(op *api.TreeOp, from, to string) error {
	if fence := op.GetFence(); fence != 0 && t.Session(fence) == nil {
		return errFenced
	}
	if t.At(op.GetVolume(), to).GetProvisional() { // which the under-store does not have
		return errs.Errorf(errs.NotDir, "%s is a file", to)
	}
	dir, _ := ufs.Split(to)
	if !t.At(op.GetVolume(), dir).IsDir() && !slices.ContainsFunc(op.GetBelow().GetNames(), func(a *api.TreeAdopt) bool { return string(a.GetObject().GetPath()) == dir }) {
		return errs.Errorf(errs.NotFound, "there is no directory %s", dir)
	}
	count := 0
	for k := range t.Keys(op.GetVolume(), from+"/", "") {
		if count++; len(k.Name)-len(from)+len(to) > MaxKey {
			return errKeyTooLong
		} else if count > MaxMoved {
			return errTooManyMoved
		}
	}
	return nil
}

// carryKeys has the records of keys follow a directory that the under-store has renamed itself.
func (c *change) carryKeys(from, to string) {
	for _, old := range slices.Collect(c.Keys(c.op.GetVolume(), from, "")) {
		k := c.key(to + old.Name[len(from):])
		c.abandonRound(old)
		c.abandonRound(k)
		k.TreeKey = proto.CloneOf(old.TreeKey)
		k.Attempt, k.Next, k.Unanswered, k.Settled = 0, nil, nil, c.nextNumber() // no request is under way for this name
		c.saveKey(k, c.InodeOf(k))
		id := old.GetStored().GetContent()
		if content := load[api.TreeContent](c.Tx, key(contents, id)); string(content.GetObject()) == old.Name {
			content.Object = []byte(k.Name)
			c.save(key(contents, id), content)
		}
		old.Tag, old.Attempt = nil, 0
		c.forgetConflict(old.Name)
		c.settle(old, Inode{})
	}
	c.bringAbout(c.key(to))
	c.disown(c.At(c.op.GetVolume(), to))
}

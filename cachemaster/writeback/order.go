package writeback

import (
	"strings"

	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// What has to happen before a key can be uploaded or deleted.

// maxChain bounds the renames, each into the place of the next, that are followed. Beyond that, as
// in a cycle, a file is copied into segments.
const maxChain = 16

// obstacles returns the pending deletes that k waits for, or some of them: those of a name of the
// other kind at its path or above it, or for a directory that is deleted, those below it.
func obstacles(t *tree.Tx, k *tree.Key, n tree.Inode) (all []*tree.Key) {
	if !n.Exists() {
		return leavesBelow(t, k)
	}
	if !k.IsDir() {
		all = append(all, t.Key(k.Volume, k.Name+"/"))
	}
	for p := k.Name; strings.Contains(p, "/"); {
		p, _ = ufs.Split(p)
		all = append(all, t.Key(k.Volume, p))
	}
	for _, other := range all {
		if other.IsPending() {
			return []*tree.Key{other}
		}
	}
	return nil
}

// leavesBelow returns some of the pending keys below a directory that have none below them.
func leavesBelow(t *tree.Tx, dir *tree.Key) (leaves []*tree.Key) {
	if !dir.IsDir() {
		return nil
	}
	for k := range t.Pending(dir.Volume, dir.Name, "\x00") {
		if !k.IsDir() || !t.HasPendingBelow(k) {
			if leaves = append(leaves, k); len(leaves) == attemptsPerWorker {
				break
			}
		}
	}
	return leaves
}

// heirKey returns the key of the file that has taken the bytes of k's object to another name; nil
// if there is none.
func heirKey(t *tree.Tx, k *tree.Key, n tree.Inode) *tree.Key {
	heir := t.Heir(k)
	if !heir.Exists() || heir.ID == n.ID {
		return nil
	}
	return t.Key(k.Volume, t.Path(heir.GetParent(), string(heir.GetName())))
}

// firstSteps returns the keys whose attempts can begin for the sake of k; k itself if nothing
// comes before it. They may have been refused.
func firstSteps(t *tree.Tx, k *tree.Key, chain int) (first []*tree.Key) {
	n := t.InodeOf(k)
	if before := obstacles(t, k, n); len(before) > 0 {
		for _, other := range before {
			first = append(first, firstSteps(t, other, maxChain)...)
		}
		return first
	}
	switch heir := heirKey(t, k, n); {
	case heir == nil:
	case heir.In(tree.Refused) && !n.Exists(): // the under-store is to keep one of the two
		return []*tree.Key{heir}
	case heir.In(tree.Uploads) && chain < maxChain && t.Reader(k).Exists():
		if before := firstSteps(t, heir, chain+1); !before[0].In(tree.Refused) {
			return before
		}
	}
	return []*tree.Key{k}
}

// heldBy returns a key that was refused, and that k waits for; nil if there is none.
func heldBy(t *tree.Tx, k *tree.Key) *tree.Key {
	if t.Volume(k.Volume).GetRefusedKeys() == 0 {
		return nil
	}
	for _, first := range firstSteps(t, k, 0) {
		if first.In(tree.Refused) && first.Name != k.Name {
			return first
		}
		if first.In(tree.Barriers) && first.Name != k.Name && strings.HasPrefix(first.Name, k.Name) {
			if refused := refusedBeside(t, first); refused != nil {
				return refused
			}
		}
	}
	if !k.In(tree.Barriers) {
		return nil
	}
	return refusedBeside(t, k)
}

// refusedBeside returns an older key in or below the directory of a barrier that was refused. A
// delete that was refused holds back no other delete, unless there are very many.
func refusedBeside(t *tree.Tx, barrier *tree.Key) *tree.Key {
	dir, _ := ufs.Split(barrier.Path())
	isMarker, seen := t.InodeOf(barrier).Exists(), 0
	for k := range t.RefusedBelow(barrier.Volume, ufs.Join(dir, "")) {
		if seen++; seen == pageKeys || k.GetPending().GetOrder() < barrier.GetLast() && (isMarker || t.InodeOf(k).Exists()) {
			return k
		}
	}
	return nil
}

// oldestUpload returns the upload that barriers wait for first; nil if there is none.
func oldestUpload(t *tree.Tx, volume uint64) *tree.Key {
	seen := 0
	for k := range t.Queued(volume, tree.Uploads, "") {
		if seen++; seen == pageKeys || heldBy(t, k) == nil {
			return k
		}
	}
	return nil
}

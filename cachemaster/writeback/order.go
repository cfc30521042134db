package writeback

import (
	"math"
	"slices"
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
func obstacles(t *tree.Tx, k *tree.Key, n tree.Inode) []*tree.Key {
	if !n.Exists() {
		return leavesBelow(t, k)
	}
	for _, other := range rivals(t, k) {
		if other.IsPending() {
			return []*tree.Key{other}
		}
	}
	return nil
}

// rivals returns the keys of the other kind at the path of k and above it.
func rivals(t *tree.Tx, k *tree.Key) (all []*tree.Key) {
	if !k.IsDir() {
		all = append(all, t.Key(k.Volume, k.Name+"/"))
	}
	for p := k.Name; strings.Contains(p, "/"); {
		p, _ = ufs.Split(p)
		all = append(all, t.Key(k.Volume, p))
	}
	return all
}

// watchedAround returns removed keys with unanswered attempts, whose objects would be in the way of k.
func watchedAround(t *tree.Tx, k *tree.Key) []*tree.Key {
	all := rivals(t, k)
	for below := range t.Keys(k.Volume, k.Path()+"/", "\x00") {
		if all = append(all, below); len(all) >= 4*pageKeys {
			break
		}
	}
	return slices.DeleteFunc(all, func(other *tree.Key) bool { return len(other.GetUnanswered()) == 0 || t.InodeOf(other).Exists() })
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

// heirKey returns the key of the file that has taken the bytes of k's object to another name, if
// that waits for its first upload of them; else nil.
func heirKey(t *tree.Tx, k *tree.Key, n tree.Inode) *tree.Key {
	heir := t.Heir(k)
	if !heir.Exists() || heir.ID == n.ID {
		return nil
	}
	other := t.Key(k.Volume, t.Path(heir.GetParent(), string(heir.GetName())))
	if !other.IsPending() || other.In(tree.Open) || other.GetStored().GetContent() == heir.GetContent() {
		return nil
	}
	return other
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
	case heir.In(tree.Uploads) && chain < maxChain:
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
	n := t.InodeOf(k)
	var before []*tree.Key
	if heir := heirKey(t, k, n); !n.Exists() && heir != nil && !k.In(tree.Refused) {
		before = append(before, heir)
	}
	for _, first := range firstSteps(t, k, 0) {
		switch {
		case first.Name == k.Name:
		case first.In(tree.Refused):
			return first
		case k.IsDir() && !n.Exists():
			before = append(before, first)
		}
	}
	for _, other := range before {
		if refused := heldBy(t, other); refused != nil {
			return refused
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
	if isMarker {
		return refusalBehindUploads(t, barrier, dir)
	}
	return nil
}

// refusalBehindUploads returns a refused key that holds back an upload in or below dir which is older
// than a marker. That key may be anywhere, and younger. It looks as far as oldestUpload does.
func refusalBehindUploads(t *tree.Tx, marker *tree.Key, dir string) *tree.Key {
	seen := 0
	for k := range t.Queued(marker.Volume, tree.Uploads, "") {
		if seen++; seen == pageKeys || k.GetPending().GetOrder() >= marker.GetLast() {
			break
		} else if !isWithin(k.Name, dir) {
			continue
		}
		if refused := heldBy(t, k); refused != nil {
			return refused
		}
	}
	return nil
}

// oldestUpload returns the order of the upload that barriers wait for first; the highest if there is none.
func oldestUpload(t *tree.Tx, volume uint64) uint64 {
	seen := 0
	for k := range t.Queued(volume, tree.Uploads, "") {
		if seen++; seen == pageKeys || heldBy(t, k) == nil {
			return k.GetPending().GetOrder()
		}
	}
	return math.MaxUint64
}

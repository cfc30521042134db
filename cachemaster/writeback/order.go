package writeback

import (
	"slices"

	"millrace/cachemaster/tree"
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
	for _, other := range t.Rivals(k) {
		if other.IsPending() {
			return []*tree.Key{other}
		}
	}
	return nil
}

// watchedAround returns removed keys with unanswered attempts, whose objects would be in the way of k.
func watchedAround(t *tree.Tx, k *tree.Key) []*tree.Key {
	all := t.Rivals(k)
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
func (r *round) firstSteps(k *tree.Key, chain int) (first []*tree.Key) {
	n := r.Target(k)
	if before := obstacles(r.Tx, k, n); len(before) > 0 && k.IsPinned() {
		return []*tree.Key{k} // its attempt abandons the round
	} else if len(before) > 0 {
		for _, other := range before {
			first = append(first, r.firstSteps(other, maxChain)...)
		}
		return first
	}
	switch heir := heirKey(r.Tx, k, n); {
	case heir == nil:
	case heir.In(tree.Refused) && !n.Exists(): // the under-store is to keep one of the two
		return []*tree.Key{heir}
	case chain < maxChain && (heir.In(tree.Uploads) || heir.In(tree.Replacements) && r.has(heir)):
		if before := r.firstSteps(heir, chain+1); !before[0].In(tree.Refused) {
			return before
		}
	}
	return []*tree.Key{k}
}

// mayDelete reports whether a delete does not wait for keys that may belong to a later round: the new
// name of its file, or what is in its directory.
func (r *round) mayDelete(k *tree.Key) bool {
	return heirKey(r.Tx, k, tree.Inode{}) == nil && !(k.IsDir() && r.HasPendingBelow(k)) && r.heldBy(k) == nil
}

package writeback

import (
	"cmp"

	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// What a refusal holds back. Rounds continue without those keys.

// holds is what the refusals of a volume hold back.
type holds struct {
	// writers have a file that cannot be uploaded, for the refusal of this key.
	writers map[uint64]*tree.Key
	// files are the first of the uploads and replacements that are held.
	files []heldFile
}

type heldFile struct {
	key, by *tree.Key
	more    bool // it also stands for those behind it, which may be in any directory
}

// held finds the holds when they are first needed.
func (r *round) held() *holds {
	if r.holds != nil {
		return r.holds
	}
	r.holds = &holds{writers: make(map[uint64]*tree.Key)}
	for k := range r.Lanes(r.volume, tree.Refused) {
		r.holdWriter(k, k)
	}
	for _, k := range first(r.Queued(r.volume, tree.Uploads, ""), pageKeys) {
		if by := r.heldBy(k); by != nil {
			r.holds.files = append(r.holds.files, heldFile{key: k, by: by})
			r.holdWriter(k, by)
		}
	}
	for k := range r.Lanes(r.volume, tree.Replacements) {
		r.holdWriter(k, r.heldBy(k))
	}
	for known := -1; known != len(r.holds.writers); { // a marker passes the refusals of others on to its writer
		known = len(r.holds.writers)
		for _, k := range first(r.Queued(r.volume, tree.Markers, ""), pageKeys) {
			if by := r.heldBy(k); by != nil && r.Target(by).Exists() {
				r.holdWriter(k, by)
			}
		}
	}
	return r.holds
}

// holdWriter holds back the writer of k, unless by is nil.
func (r *round) holdWriter(k, by *tree.Key) {
	writer := k.TargetWriter()
	if by == nil || r.holds.writers[writer] != nil || r.state == nil {
		return
	}
	r.holds.writers[writer] = by
	for i, k := range first(r.Lane(r.volume, writer), pageKeys) {
		r.holds.files = append(r.holds.files, heldFile{key: k, by: by, more: i == pageKeys-1})
	}
}

// heldBy returns a key that was refused, and that k waits for; nil if there is none.
func (r *round) heldBy(k *tree.Key) *tree.Key {
	if r.record.GetRefusedKeys() == 0 {
		return nil
	}
	n := r.Target(k)
	switch by := r.refusedBefore(k, n); {
	case by != nil || !k.IsOrdered():
		return by
	case k.In(tree.Replacements):
		return r.held().writers[k.TargetWriter()]
	case !n.Exists():
		return cmp.Or(r.refusedBeside(k, false), r.held().writers[k.TargetWriter()])
	case r.IsPointer(k):
		return cmp.Or(r.refusedBeside(k, false), r.heldBeside(k), r.held().writers[k.TargetWriter()])
	default: // a commit marker speaks for its directory alone
		return cmp.Or(r.refusedBeside(k, true), r.heldBeside(k))
	}
}

// refusedBefore returns a refusal among the first steps for a key that is to get n, or one that holds them.
func (r *round) refusedBefore(k *tree.Key, n tree.Inode) *tree.Key {
	var before []*tree.Key
	if heir := heirKey(r.Tx, k, n); !n.Exists() && heir != nil && !k.In(tree.Refused) {
		before = append(before, heir)
	}
	for _, first := range r.firstSteps(k, 0) {
		switch {
		case first.Name == k.Name:
		case first.In(tree.Refused):
			return first
		case k.IsDir() && !n.Exists():
			before = append(before, first)
		}
	}
	for _, other := range before {
		if refused := r.heldBy(other); refused != nil {
			return refused
		}
	}
	return nil
}

// refusedBeside returns an older key in or below the directory of k that was refused. Deletes count
// only if asked for, or if there are very many.
func (r *round) refusedBeside(k *tree.Key, deletes bool) *tree.Key {
	dir, _ := ufs.Split(k.Path())
	seen := 0
	for other := range r.RefusedBelow(r.volume, ufs.Join(dir, "")) {
		if seen++; seen == pageKeys || other.GetPending().GetOrder() < k.TargetLast() && (deletes || r.Target(other).Exists()) {
			return other
		}
	}
	return nil
}

// heldBeside returns a refused key that holds back an older file in or below the directory of a marker.
// That key may be anywhere, and younger.
func (r *round) heldBeside(marker *tree.Key) *tree.Key {
	dir, _ := ufs.Split(marker.Path())
	for _, f := range r.held().files {
		if f.key.GetPending().GetOrder() < marker.TargetLast() && (f.more || isWithin(f.key.Name, dir)) {
			return f.by
		}
	}
	return nil
}

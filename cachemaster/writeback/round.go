package writeback

import (
	"iter"
	"math"
	"path"
	"slices"
	"sync"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// round is what one transaction sees of the current round of a volume. It looks at a bounded number of
// keys, when they are first needed, and assumes that those behind them are in the way.
type round struct {
	*tree.Tx

	volume uint64
	record *api.TreeVolume
	state  *api.TreeRounds // nil while some master lacks the feature
	cut    uint64
	holds  *holds

	// These leave out what refusals hold back, and include keys of later rounds.
	uploads, markers func() []*tree.Key
	lanes            func() [][]*tree.Key // the replacements of each writer
}

func newRound(t *tree.Tx, volume uint64) *round {
	r := &round{Tx: t, volume: volume, record: t.Volume(volume)}
	r.uploads = sync.OnceValue(func() []*tree.Key { return r.unheld(tree.Uploads) })
	r.markers = sync.OnceValue(func() []*tree.Key { return r.unheld(tree.Markers) })
	r.lanes = sync.OnceValue(func() (lanes [][]*tree.Key) {
		for k := range t.Lanes(volume, tree.Replacements) {
			if r.heldBy(k) == nil {
				lanes = append(lanes, first(t.Lane(volume, k.GetLane()), pageKeys))
			}
		}
		return lanes
	})
	if r.state = r.record.GetRounds(); r.state != nil {
		r.cut = r.state.GetCut()
	} else if r.cut = math.MaxUint64; len(r.uploads()) > 0 { // nothing is pinned, so deletes can only wait for older uploads
		r.cut = r.uploads()[0].GetPending().GetOrder() - 1
	}
	return r
}

func first(keys iter.Seq[*tree.Key], n int) (page []*tree.Key) {
	for k := range keys {
		if page = append(page, k); len(page) == n {
			break
		}
	}
	return page
}

// unheld returns the first page of a queue without what refusals hold back.
func (r *round) unheld(q tree.Queue) (page []*tree.Key) {
	for k := range r.Queued(r.volume, q, "") {
		if r.heldBy(k) == nil {
			if page = append(page, k); len(page) == pageKeys {
				break
			}
		}
	}
	return page
}

// has reports whether the target of k belongs to the round.
func (r *round) has(k *tree.Key) bool { return k.TargetLast() <= r.cut }

// anyone stands for every writer.
const anyone = 0

func isBy(k *tree.Key, writer uint64) bool { return writer == anyone || k.TargetWriter() == writer }

// awaitsUploads reports whether the under-store may lack a new key that a writer has made up to a number.
func (r *round) awaitsUploads(writer, upTo uint64) bool {
	awaited := func(k *tree.Key) bool { return isBy(k, writer) && k.TargetLast() <= upTo }
	for k := range r.Queued(r.volume, tree.Uploads, "") { // the oldest one mostly decides
		if k.GetPending().GetOrder() > upTo {
			return false
		} else if awaited(k) && r.heldBy(k) == nil {
			return true
		}
		break
	}
	page := r.uploads()
	return slices.ContainsFunc(page, awaited) || len(page) == pageKeys && page[pageKeys-1].GetPending().GetOrder() <= upTo
}

// awaitsReplacements reports whether the round may have one whose first change came before a number.
func (r *round) awaitsReplacements(before uint64) bool {
	return slices.ContainsFunc(r.lanes(), func(lane []*tree.Key) bool {
		return slices.ContainsFunc(lane, func(k *tree.Key) bool { return r.has(k) && k.GetPending().GetOrder() < before }) || r.fills(lane)
	})
}

// fills reports whether the round may have more keys of a lane than its first page.
func (r *round) fills(lane []*tree.Key) bool { return len(lane) == pageKeys && r.has(lane[pageKeys-1]) }

// awaitsFiles reports whether the round has anything but deletes left.
func (r *round) awaitsFiles() bool {
	return r.awaitsUploads(anyone, r.cut) || r.awaitsReplacements(math.MaxUint64) || slices.ContainsFunc(r.markers(), r.has)
}

// nextMarker returns the marker whose turn it is; nil if there is none, or it waits for files.
func (r *round) nextMarker() *tree.Key {
	if all := r.markers(); len(all) > 0 && r.has(all[0]) && !r.awaitsUploads(anyone, r.cut) && !r.awaitsReplacements(all[0].TargetLast()) {
		return all[0]
	}
	return nil
}

// deletesBefore returns the number below which deletes in a marker's directory may go before it. The pointers
// in the under-store name nothing that was removed until then.
func (r *round) deletesBefore(marker *tree.Key) uint64 {
	dir, _ := ufs.Split(marker.Name)
	limit := marker.GetPending().GetFirstWrite()
	for _, k := range r.markers() {
		if other, _ := ufs.Split(k.Name); other == dir || isWithin(k.Name, dir) && r.IsPointer(k) {
			limit = min(limit, k.GetPending().GetFirstWrite())
		}
	}
	return limit
}

// inOrder is how many of a writer's replacements in a round go one by one: the last ones. Each takes a
// round trip, and what names other files is written after them. Directories take turns in any case, since
// they may be the alternating slots of a checkpoint.
const inOrder = 64

// nextReplacements returns those of a lane whose turn it is.
func (r *round) nextReplacements(lane []*tree.Key) []*tree.Key {
	writer, upTo := lane[0].GetLane(), r.cut
	if !r.has(lane[0]) { // it needs no round if all else of its writer has arrived
		if upTo = math.MaxUint64; lane[0].IsPinned() || heirKey(r.Tx, lane[0], r.Target(lane[0])) != nil {
			return nil
		}
	}
	if r.awaitsUploads(writer, upTo) {
		return nil
	}
	marker := uint64(math.MaxUint64)
	if i := slices.IndexFunc(r.markers(), func(k *tree.Key) bool { return isBy(k, writer) }); i >= 0 && !r.fills(lane) {
		marker = r.markers()[i].TargetLast()
	}
	lane = slices.DeleteFunc(slices.Clone(lane), func(k *tree.Key) bool {
		return k.TargetLast() > upTo || k.GetPending().GetOrder() > marker || !r.has(k) && k.TargetLast() > marker
	})
	n := min(len(lane), 1)
	for n < len(lane)-inOrder && path.Dir(lane[n].Name) == path.Dir(lane[0].Name) {
		n++
	}
	return lane[:n]
}

// isOutrun reports whether a writer has changed or removed a new file of the round before its upload ended.
func (r *round) isOutrun(writer uint64) bool {
	return r.state.GetPinnedKeys() > 0 && slices.ContainsFunc(r.uploads(), func(k *tree.Key) bool { return k.IsPinned() && isBy(k, writer) })
}

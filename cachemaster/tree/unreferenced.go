package tree

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"millrace/api"
	"millrace/internal/errs"
)

// MaxBuried bounds the replicas of one TreeBury.
const MaxBuried = 1 << 18

// Replicas yields the worker and the ID of each replica that a segment, a retained record or a
// tombstone names. A replica passes through these in that order, so only one that is made or
// deleted meanwhile can be missed.
func (p *Pager) Replicas() iter.Seq2[string, uint64] {
	return func(yield func(string, uint64) bool) {
		for id := range p.owners(segments) {
			for _, r := range p.Segment(id).GetReplicas() {
				if !yield(r.GetWorker(), r.GetId()) {
					return
				}
			}
		}
		for rest := range p.rows(key(retained)) {
			if _, tombstone := splitNumber(rest); !yield(splitTombstone(strings.TrimPrefix(tombstone, key(tombstones)))) {
				return
			}
		}
		for rest := range p.rows(key(tombstones)) {
			if !yield(splitTombstone(rest)) {
				return
			}
		}
	}
}

func splitTombstone(rest string) (worker string, id uint64) {
	worker, rest, _ = strings.Cut(rest, "\x00")
	return worker, number(rest)
}

// buryUnreferenced reads all segments, since nothing else leads from a replica to its segment.
func (c *change) buryUnreferenced(op *api.TreeBury) error {
	worker := op.GetWorker()
	if len(worker) > maxID || strings.Contains(worker, "\x00") || len(op.GetReplicas()) > MaxBuried {
		return errs.Errorf(errs.Invalid, "the worker's ID is not valid, or it has more than %d replicas to bury", MaxBuried)
	}
	doomed := make(map[uint64]bool)
	for _, id := range op.GetReplicas() {
		if id <= c.Counter() && c.get(tombstoneKey(worker, id)) == nil { // a higher ID will be given out
			doomed[id] = true
		}
	}
	for _, s := range c.Segments(0) {
		for _, r := range s.GetReplicas() {
			if r.GetWorker() == worker {
				delete(doomed, r.GetId())
			}
		}
	}
	for rest := range c.scan(key(retained), "") {
		if id, ok := strings.CutPrefix(rest[numberSize:], tombstonesKey(worker)); ok {
			delete(doomed, number(id))
		}
	}
	for _, id := range slices.Sorted(maps.Keys(doomed)) {
		c.bury(&api.TreeReplica{Worker: worker, Id: id})
	}
	c.result.Id = uint64(len(doomed))
	return nil
}

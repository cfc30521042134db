package upkeep

import (
	"cmp"
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
)

// encodedCopies is how many copies all shards are worth: both survive any two losses.
const encodedCopies = block.Shards - block.DataShards + 1

// shardSet is shards with different numbers, in different failure domains.
type shardSet struct {
	numbers []uint32
	domains []string
}

// add reports whether a shard was new in both.
func (set *shardSet) add(number uint32, domain string) bool {
	if slices.Contains(set.numbers, number) || slices.Contains(set.domains, domain) {
		return false
	}
	set.numbers, set.domains = append(set.numbers, number), append(set.domains, domain)
	return true
}

// assessShards is assess for an encoded segment.
func (v *view) assessShards(id uint64, s *api.TreeSegment) needs {
	n := needs{wanted: encodedCopies}
	var placed shardSet
	var away []*api.TreeReplica
	var sources, up []uint32
	var upDomains []string
	for _, r := range s.GetReplicas() {
		m := v.members[r.GetWorker()]
		if m.mayRead() && r.GetLength() > 0 {
			sources = appendNew(sources, r.GetShard())
		}
		switch {
		case !tree.Good(s, r):
		case m.Up:
			up, upDomains = appendNew(up, r.GetShard()), appendNew(upDomains, m.Domain)
			if !m.Draining && placed.add(r.GetShard(), m.Domain) {
				n.staying = append(n.staying, r)
			}
		case m.expected() && !m.Draining:
			away = append(away, r)
		}
	}
	if len(up) >= block.DataShards {
		n.readable = max(min(len(up), len(upDomains))-block.DataShards, 0) + 1
	}
	if v.waitsFor(away, n.readable) {
		for _, r := range away {
			placed.add(r.GetShard(), v.members[r.GetWorker()].Domain)
		}
	}
	n.domains, n.shard = placed.domains, nextShard(s, placed.numbers, up)
	n.source = n.shard != 0 && len(sources) >= block.DataShards
	n.surplus = surplusShards(id, s, n.staying)
	n.sparse = n.readable > 0 && (v.tooFewDomains() || sparse(s) && 2*s.GetLive() < s.GetWritten()) // else its copies would take more
	return n
}

// tooFewDomains reports whether shards can never be complete, unless an operator adds a worker.
// Their bytes then go back into replicas.
func (v *view) tooFewDomains() bool { return v.lasting < block.Shards }

// nextShard returns the number that is to be made first: one that exists nowhere, before one whose
// worker is down, before one that only has to move. It is 0 if all are placed.
func nextShard(s *api.TreeSegment, placed, up []uint32) (first uint32) {
	urgency := func(number uint32) int {
		switch {
		case number == 0 || slices.Contains(placed, number):
			return 0
		case slices.Contains(up, number):
			return 1
		case slices.ContainsFunc(s.GetReplicas(), func(r *api.TreeReplica) bool { return r.GetShard() == number && tree.Good(s, r) }):
			return 2
		default:
			return 3
		}
	}
	for number := uint32(1); number <= block.Shards; number++ {
		if cmp.Less(urgency(first), urgency(number)) {
			first = number
		}
	}
	return first
}

// surplusShards returns those that were never finished, or whose number one of the staying has.
func surplusShards(id uint64, s *api.TreeSegment, staying []*api.TreeReplica) (all []*api.TreeReplica) {
	for _, r := range s.GetReplicas() {
		if !slices.Contains(staying, r) && (unfinished(id, r) || hasShard(staying, r.GetShard())) {
			all = append(all, r)
		}
	}
	return all
}

func hasShard(all []*api.TreeReplica, number uint32) bool {
	return slices.ContainsFunc(all, func(r *api.TreeReplica) bool { return r.GetShard() == number })
}

// saved returns by how many bytes the shards of a segment are smaller than its copies would be.
func (v *view) saved(s *api.TreeSegment) int64 {
	if !tree.Encoded(s) {
		return 0
	}
	length := s.GetEncoding().GetLength()
	return max(int64(v.copies(s.GetVolume()))*length-block.Shards*block.ShardFile(length), 0)
}

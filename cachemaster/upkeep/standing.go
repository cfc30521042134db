package upkeep

import (
	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// The states of a Copy.
const (
	Good    = "good"
	Behind  = "behind" // it lacks the end of its segment
	Damaged = "damaged"
	Silent  = "silent" // its worker or its disk is, whatever else is known of it
)

// Standing is how a segment is kept.
type Standing struct {
	// Wanted and Usable count copies as Health does.
	Wanted, Usable int
	Copies         []Copy // without those that are being made
	// Of an encoded segment, whose copies are shards: its length, and what these save.
	EncodedLength, Saved int64
	// Inline says that the masters have its bytes.
	Inline bool
}

// Copy is a replica with its worker.
type Copy struct {
	Replica *api.TreeReplica
	Worker  Worker
	State   string
}

// Standing says how a segment is kept. It reads no tree.
func (k *Keeper) Standing(id uint64, s *api.TreeSegment) Standing {
	v := k.current()
	n := v.assess(id, s)
	if tree.IsInline(s) {
		return Standing{Wanted: n.wanted, Usable: k.inlineCopies(v, s.GetVolume()), Inline: true}
	}
	all := Standing{Wanted: n.wanted, Usable: n.readable, EncodedLength: s.GetEncoding().GetLength(), Saved: v.saved(s)}
	for _, r := range s.GetReplicas() {
		c := Copy{Replica: r, Worker: v.members[r.GetWorker()].Worker, State: Good}
		switch {
		case unfinished(id, r):
			continue
		case !c.Worker.Up:
			c.State = Silent
		case r.GetDamaged():
			c.State = Damaged
		case !v.good(id, s, r):
			c.State = Behind
		}
		all.Copies = append(all.Copies, c)
	}
	return all
}

// HasQuorum reports whether a segment can be read now, and has as many good replicas as a commit needs.
func (k *Keeper) HasQuorum(id uint64, s *api.TreeSegment) bool {
	n, good := k.current().assess(id, s), 0
	for _, r := range s.GetReplicas() {
		if tree.Good(s, r) {
			good++
		}
	}
	return n.readable > 0 && good >= min(int(s.GetQuorum()), ufs.Quorum(n.wanted))
}

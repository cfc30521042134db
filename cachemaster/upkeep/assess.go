package upkeep

import (
	"slices"

	"millrace/api"
	"millrace/cachemaster/tree"
)

// leastWaste is the dead data, in bytes, below which a segment is not worth compacting.
const leastWaste = 64 << 10

// needs is how a segment stands. Copies are counted by their failure domains.
type needs struct {
	wanted   int
	readable int // good copies on workers that are up
	// domains are those of the good copies that will stay: a new copy goes to another one.
	domains []string
	// source says that a worker that answers has something to copy from.
	source bool
	// surplus may be dropped as long as as many good replicas remain as are staying.
	staying, surplus []*api.TreeReplica
	sparse           bool   // it is worth compacting
	shard            uint32 // the number of the one that an encoded segment lacks most; else 0
}

// lacks reports whether another copy should be made now.
func (n *needs) lacks() bool { return n.source && (len(n.domains) < n.wanted || n.shard != 0) }

func (v *view) assess(id uint64, s *api.TreeSegment) needs {
	if tree.Encoded(s) {
		return v.assessShards(id, s)
	}
	n := needs{wanted: v.copies(s.GetVolume())}
	writing := v.writing(s)
	var up, away []*api.TreeReplica
	for _, r := range s.GetReplicas() {
		m := v.members[r.GetWorker()]
		n.source = n.source || m.mayRead() && r.GetLength() > 0 && !writing
		switch {
		case !v.good(id, s, r):
		case m.Up:
			up = append(up, r)
		case m.expected() && !m.Draining:
			away = append(away, r)
		}
	}
	v.countCopies(&n, up, away)
	if s.GetHolder() == 0 { // else a commit may yet need the replicas that the primary wrote
		n.surplus = surplus(id, s, n.staying, n.wanted)
	}
	n.sparse = n.readable > 0 && sparse(s)
	return n
}

// countCopies enters the good replicas whose workers are up, and those whose workers may be back
// soon.
func (v *view) countCopies(n *needs, up, away []*api.TreeReplica) {
	var readable []string
	for _, r := range up {
		m := v.members[r.GetWorker()]
		readable = appendNew(readable, m.Domain)
		if !m.Draining && len(n.staying) < n.wanted && !slices.Contains(n.domains, m.Domain) {
			n.domains, n.staying = append(n.domains, m.Domain), append(n.staying, r)
		}
	}
	n.readable = len(readable)
	if v.waitsFor(away, n.readable) {
		for _, r := range away {
			n.domains = appendNew(n.domains, v.members[r.GetWorker()].Domain)
		}
	}
}

// waitsFor reports whether replicas whose workers may be back soon still count. The last copy waits
// for nobody.
func (v *view) waitsFor(away []*api.TreeReplica, readable int) bool {
	absent := slices.DeleteFunc(slices.Clone(away), func(r *api.TreeReplica) bool { return !v.members[r.GetWorker()].missed() })
	return readable > 1 || len(absent) < 2
}

// sparse reports whether less than three fifths of a sealed segment are alive. With a half, removing
// every second file would free nothing.
func sparse(s *api.TreeSegment) bool {
	return s.GetHolder() == 0 && 5*s.GetLive() < 3*s.GetWritten() && s.GetWritten()-s.GetLive() >= leastWaste
}

// surplus returns all replicas but those that stay, if these are enough. Else it returns only those
// that cannot be of use: any other may yet have what the good ones lose.
func surplus(id uint64, s *api.TreeSegment, staying []*api.TreeReplica, wanted int) (all []*api.TreeReplica) {
	for _, r := range s.GetReplicas() {
		replaced := slices.ContainsFunc(staying, func(good *api.TreeReplica) bool { return good.GetWorker() == r.GetWorker() })
		if !slices.Contains(staying, r) && (len(staying) == wanted || replaced || unfinished(id, r)) {
			all = append(all, r)
		}
	}
	return all
}

func appendNew[T comparable](all []T, one T) []T {
	if slices.Contains(all, one) {
		return all
	}
	return append(all, one)
}

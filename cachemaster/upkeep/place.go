package upkeep

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Place says in a worker's request where its new segments go. It is errs.Busy while too few
// workers are up.
func (k *Keeper) Place(primary string, r *api.ChangeSegmentsRequest) error {
	v, change := k.refresh(), r.GetOp().GetSegments()
	copies := v.copies(r.GetOp().GetVolume())
	quorum := ufs.Quorum(copies)
	change.Quorum, change.Secondaries = uint32(quorum), nil
	own := v.members[primary].Domain
	usable := func(m member) bool { return m.ID != primary && m.fit() && (r.GetCompaction() || !m.full()) }
	for range change.GetAllocate() {
		taken, chosen := []string{own}, &api.TreeSecondaries{}
		for len(taken) < copies {
			m, ok := v.choose(taken, func(m member) bool { return usable(m) && !slices.Contains(r.GetAvoid(), m.ID) }, nil)
			if !ok && len(taken) < quorum {
				m, ok = v.choose(taken, usable, nil)
			}
			if !ok {
				break
			}
			taken, chosen.Workers = append(taken, m.Domain), append(chosen.Workers, m.ID)
		}
		if len(taken) < quorum {
			return v.noQuorum(copies, own)
		}
		change.Secondaries = append(change.Secondaries, chosen)
	}
	return nil
}

// choose returns a worker outside of some domains. Of those with the least load, which may be
// nil, it takes one by chance, in proportion to their free space.
func (v *view) choose(taken []string, usable func(member) bool, load map[string]int) (best member, ok bool) {
	var bestDraw float64
	for _, m := range v.members {
		if slices.Contains(taken, m.Domain) || !usable(m) {
			continue
		}
		draw := rand.ExpFloat64() / float64(max(m.disk.GetFreeBytes(), 1))
		if !ok || cmp.Or(cmp.Compare(load[m.ID], load[best.ID]), cmp.Compare(draw, bestDraw)) < 0 {
			best, bestDraw, ok = m, draw, true
		}
	}
	return best, ok
}

// noQuorum says why no worker outside of a domain takes a copy.
func (v *view) noQuorum(copies int, own string) error {
	lacks := fmt.Sprintf("with copies=%d a write needs a worker in a second failure domain", copies)
	for _, w := range v.Workers {
		switch m := v.members[w.ID]; {
		case m.Domain == own || !m.mayRead() || m.Draining:
		case m.fit():
			return errs.E(errs.NoSpace, "", "", fmt.Errorf("%s, and the disks of those are full", lacks)).WithHint("remove files, or add a worker")
		default:
			return errs.E(errs.Busy, "", "", fmt.Errorf("%s, and worker %s says: %s", lacks, m.ID, m.unfit()))
		}
	}
	return errs.E(errs.Busy, "", "", fmt.Errorf("%s, and none is up", lacks)).WithHint("start one, or lower copies with `millrace ufs set`")
}

// Places says where the replicas of a segment are.
func (k *Keeper) Places(id uint64, s *api.TreeSegment) *api.SegmentPlaces {
	return k.current().places(id, s)
}

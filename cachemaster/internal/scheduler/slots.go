package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"millrace/cachemaster/fsm"
)

// maxSlotsFactor times Config.Jobs is the most jobs that ever run at a time.
const maxSlotsFactor = 4

// slotJob is what decides when a job starts.
type slotJob struct {
	id        string
	owner     fsm.Owner // all unknown owners count as one
	throttled bool      // it has a limit of bandwidth or concurrency
}

// jobSlots shares the running jobs among owners. A free slot goes to the owner with the
// fewest running jobs. Jobs are not preempted, so when all slots are taken a job gets an
// extra one if it would otherwise wait only for other owners, or for throttled jobs.
type jobSlots struct {
	slots       int // Config.Jobs
	running     int
	owned       map[fsm.Owner]int // running jobs
	unthrottled map[fsm.Owner]int // of these
}

func newJobSlots(slots int) *jobSlots {
	return &jobSlots{slots: slots, owned: map[fsm.Owner]int{}, unthrottled: map[fsm.Owner]int{}}
}

// take counts a job as running.
func (s *jobSlots) take(j slotJob) {
	s.running++
	s.owned[j.owner]++
	if !j.throttled {
		s.unthrottled[j.owner]++
	}
}

// admits reports whether a job may start now.
func (s *jobSlots) admits(j slotJob) bool {
	switch own := s.owned[j.owner]; {
	case s.running >= maxSlotsFactor*s.slots, own > s.slots:
		return false
	case s.running < s.slots, own == 0:
		return true
	default:
		return !j.throttled && s.unthrottled[j.owner] == 0
	}
}

// assign gives slots to the queued jobs that may start. It returns their IDs, and what each
// of the others waits for.
func (s *jobSlots) assign(queued []slotJob) (start []string, waiting map[string]string) {
	for {
		admitted := slices.DeleteFunc(slices.Clone(queued), func(j slotJob) bool { return !s.admits(j) || slices.Contains(start, j.id) })
		if len(admitted) == 0 {
			break
		}
		next := slices.MinFunc(admitted, func(a, b slotJob) int { // IDs sort by time
			return cmp.Or(cmp.Compare(s.owned[a.owner], s.owned[b.owner]), cmp.Compare(a.id, b.id))
		})
		s.take(next)
		start = append(start, next.id)
	}
	waiting = map[string]string{}
	for _, j := range queued {
		if slices.Contains(start, j.id) {
			continue
		}
		waiting[j.id] = fmt.Sprintf("a job slot: %d in use", s.running)
		if j.owner != "" {
			waiting[j.id] += fmt.Sprintf(", %d by %s", s.owned[j.owner], j.owner)
		}
	}
	return start, waiting
}

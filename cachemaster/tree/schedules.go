package tree

import (
	"bytes"
	"cmp"
	"slices"

	"millrace/api"
	"millrace/internal/errs"
)

// MaxSchedules bounds those of a cluster.
const MaxSchedules = 100

// Schedule is a schedule of snapshots with its ID.
type Schedule struct {
	ID uint64
	*api.TreeSchedule
}

// Schedules returns all, the oldest first.
func (t *Tx) Schedules() (all []Schedule) {
	for rest, value := range t.scan(key(schedules), "") {
		all = append(all, Schedule{number(rest), decode[api.TreeSchedule](t, value)})
	}
	return all
}

// setSchedule returns the ID. A schedule that replaces one of the same source takes over its snapshots.
func (c *change) setSchedule(s *api.TreeSchedule) (id uint64, _ error) {
	all := c.Schedules()
	i := slices.IndexFunc(all, func(old Schedule) bool {
		return old.GetVolume() == c.op.GetVolume() && bytes.Equal(old.GetDir(), s.GetDir())
	})
	switch {
	case i >= 0 && !bytes.Equal(all[i].GetSource(), s.GetSource()):
		return 0, errs.Errorf(errs.Exists, "the directory has a schedule of another source").WithHint("`millrace snapshot rm --schedule` ends it")
	case i >= 0:
		id = all[i].ID
	case len(all) >= MaxSchedules:
		return 0, errs.Errorf(errs.NoSpace, "a cluster may have %d schedules of snapshots", MaxSchedules).WithHint("`millrace snapshot ls` lists them")
	default:
		id = c.nextNumber()
	}
	s.Volume = c.op.GetVolume()
	c.save(key(schedules, id), s)
	return id, nil
}

// noteRun records how a schedule's last snapshot stands, and unless dueNs is 0, when it was due.
func (t *Tx) noteRun(id uint64, dueNs int64, failure []byte) {
	if s := load[api.TreeSchedule](t, key(schedules, id)); s != nil {
		s.LastNs, s.Failure = cmp.Or(dueNs, s.GetLastNs()), failure
		t.save(key(schedules, id), s)
	}
}

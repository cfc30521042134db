package scheduler

import (
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/internal/access"
)

// stopped returns why a schedule starts no jobs: its owner may no longer load all its
// paths. It is "" otherwise. It follows from the current grants, so a new grant resumes
// the schedule.
func (s *Scheduler) stopped(st *fsm.State, sc *fsm.Schedule) string {
	rights := sc.Spec.Owner.Rights(st, s.Secure())
	name := rights.Name
	if c := sc.Spec.Copy; c != nil {
		if authz.MayCopy(rights, c) != nil {
			return name + " may no longer read " + string(c.Source) + " or write " + strings.TrimSuffix(string(c.Target+" and "+c.BackupDir), " and ")
		}
		return ""
	}
	for _, p := range authz.JobRoots(sc.Paths, sc.Spec) {
		if !rights.May(access.Load, p) {
			return name + " may no longer load " + p
		}
	}
	return ""
}

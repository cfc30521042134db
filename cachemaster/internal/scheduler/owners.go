package scheduler

import (
	"cmp"
	"context"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/internal/access"
	"millrace/internal/feature"
)

// jobOwners knows who submitted each job and schedule. An owner is part of the Raft record
// once feature.JobOwners is in use. Until then only the leader that took the job knows it.
// It is safe for concurrent use.
type jobOwners struct {
	unrecorded *lru.Cache[string, fsm.Owner] // by the ID of the job, or of its schedule
}

func newJobOwners() jobOwners {
	cache, _ := lru.New[string, fsm.Owner](fsm.MaxOpenJobs + fsm.FinishedHistory + fsm.MaxSchedules) // the size is positive
	return jobOwners{unrecorded: cache}
}

// of returns the owner of a job or a schedule; "" if it is not known.
func (o jobOwners) of(id string, spec *fsm.Spec) fsm.Owner {
	if spec.Owner != "" {
		return spec.Owner
	}
	owner, _ := o.unrecorded.Get(cmp.Or(spec.Schedule, id))
	return owner
}

// setOwner makes the caller the owner of a job that is about to be committed. It never
// refuses the job. Without security only a schedule begins to use the feature: an ordinary
// load must not rule out a downgrade.
func (s *Scheduler) setOwner(ctx context.Context, c *fsm.SubmitJob) {
	owner, repeated := authz.OwnerOf(ctx), c.Repeat != fsm.Repeat{}
	if owner == "" {
		return
	}
	if owner.Authenticated() || repeated {
		if err := s.Features.UseIfKnown(ctx, feature.JobOwners); err != nil && repeated {
			s.Log.Warn("the owner of a schedule will be lost with this leader; submit it again when all masters are upgraded",
				"schedule", c.ID, "owner", owner, "error", err)
		}
	}
	if s.Raft.State().Uses(feature.JobOwners) {
		c.Spec.Owner = owner
	} else {
		s.owners.unrecorded.Add(c.ID, owner)
	}
}

// stopped returns why a schedule starts no jobs: its owner may no longer load all its
// paths. It is "" otherwise. It follows from the current grants, so a new grant resumes
// the schedule.
func (s *Scheduler) stopped(st *fsm.State, sc *fsm.Schedule) string {
	rights := s.owners.of(sc.ID, &sc.Spec).Rights(st, s.Secure())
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

package snapshots

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// A schedule has one job at a time. What becomes due meanwhile, or while no master leads, is made
// up for by one job. Only a snapshot that was published makes an older one go.

const (
	// nameLayout names the snapshots of a schedule. It has no colon, which Hadoop refuses in paths.
	nameLayout = "2006-01-02T15-04-05Z"
	// planTimeout bounds what a schedule asks of its source before it submits a job.
	planTimeout = 2 * time.Minute
)

// scheduleOf returns the path that a request makes, and its schedule if it has one.
func (s *Service) scheduleOf(ctx context.Context, r *api.CreateSnapshotRequest) (target string, _ *api.TreeSchedule, _ error) {
	dir, now := string(r.GetPath()), s.Clock.Now()
	switch {
	case r.GetEvery() == "" && r.GetKeep() == 0:
		return dir, nil, nil
	case r.GetEvery() == "" || r.GetClone() || r.GetKeep() > tree.MaxSnapshots:
		return "", nil, errs.Errorf(errs.Invalid, "only a schedule keeps a number of snapshots, up to %d, and it makes no clones", tree.MaxSnapshots)
	}
	at, err := s.targetAt(dir)
	_, badCron := loadjob.Next(r.GetEvery(), now)
	return path.Join(dir, now.UTC().Format(nameLayout)), &api.TreeSchedule{
		Source: r.GetSource(), Dir: []byte(at.Path), Method: r.GetMethod(), Every: r.GetEvery(), Keep: r.GetKeep(), Owner: string(authz.OwnerOf(ctx)),
	}, cmp.Or(err, badCron)
}

func unschedule(t *tree.Tx, at namespace.Place) (*api.TreeSnapshotStep, error) {
	for _, sc := range t.Schedules() {
		if sc.GetVolume() == at.Mount.ID && string(sc.GetDir()) == at.Path {
			return &api.TreeSnapshotStep{Id: sc.ID, Step: &api.TreeSnapshotStep_Unschedule{Unschedule: true}}, nil
		}
	}
	return nil, errs.Errorf(errs.NotFound, "no schedule makes snapshots in this directory").WithHint("`millrace snapshot ls` lists the schedules")
}

// nextRun is the zero time for never.
func nextRun(sc tree.Schedule) time.Time {
	next, _ := loadjob.Next(sc.GetEvery(), time.Unix(0, sc.GetLastNs())) // it was checked
	return next
}

// runSchedules serves the schedules until ctx ends.
func (s *Service) runSchedules(ctx context.Context) {
	await.Repeat(ctx, s.Clock, func() (time.Duration, <-chan struct{}) {
		ended := s.ended.Next() // a schedule begins with a job
		pause, err := s.serveSchedules(ctx)
		if err != nil && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "schedules of snapshots are behind; retrying", "error", err)
			pause = retryPause
		}
		return pause, ended
	})
}

// serveSchedules removes old snapshots and submits new ones. It returns when to look again.
func (s *Service) serveSchedules(ctx context.Context) (pause time.Duration, failed error) {
	pause = checkInterval
	var idle []tree.Schedule
	var made map[uint64][]uint64
	err := s.Store.Trees(func(t *tree.Tx) error {
		idle = t.Schedules()
		for j := range t.Jobs() {
			idle = slices.DeleteFunc(idle, func(sc tree.Schedule) bool { return j.Creating() && j.GetSchedule() == sc.ID })
		}
		made = madeBy(t, idle)
		return nil
	})
	for _, sc := range idle {
		failed = errors.Join(failed, s.prune(ctx, sc, made[sc.ID]))
		if next, now := nextRun(sc), s.Clock.Now(); next.After(now) {
			pause = min(pause, next.Sub(now))
		} else if !next.IsZero() {
			failed, pause = errors.Join(failed, s.runDue(ctx, sc)), min(pause, time.Second)
		}
	}
	return pause, cmp.Or(err, failed)
}

// madeBy returns the snapshots of each schedule, the oldest first. Those whose directory was moved
// away are not its own any more.
func madeBy(t *tree.Tx, all []tree.Schedule) map[uint64][]uint64 {
	made, dirs := make(map[uint64][]uint64), make(map[uint64]uint64)
	for _, sc := range all {
		if dir, err := t.Resolve(sc.GetVolume(), string(sc.GetDir()), true); err == nil && sc.GetKeep() > 0 {
			dirs[sc.ID] = dir.ID
		}
	}
	for j := range t.Snapshots(0) {
		if len(dirs) == 0 {
			break
		} else if dirs[j.GetSchedule()] == j.GetAt().GetDir() {
			made[j.GetSchedule()] = append(made[j.GetSchedule()], j.ID)
		}
	}
	return made
}

// prune removes the oldest of a schedule's snapshots.
func (s *Service) prune(ctx context.Context, sc tree.Schedule, made []uint64) error {
	for ; len(made) > int(sc.GetKeep()) && s.checkOwner(sc) == nil; made = made[1:] {
		_, err := s.step(ctx, sc.GetVolume(), &api.TreeSnapshotStep{Id: made[0], Step: &api.TreeSnapshotStep_Remove{Remove: true}}, nil)
		if await.Poke(s.changed); err != nil && !errors.Is(err, errs.NotFound) {
			return err
		}
		s.Volumes.Changed(s.absolute(sc.GetVolume(), string(sc.GetDir())))
	}
	return nil
}

// runDue submits the next job of a schedule, or records why there is none this time.
func (s *Service) runDue(ctx context.Context, sc tree.Schedule) error {
	soon, cancel := context.WithTimeout(modes.Resume(ctx, sc.GetAccount()), planTimeout)
	defer cancel()
	target := path.Join(s.absolute(sc.GetVolume(), string(sc.GetDir())), s.Clock.Now().UTC().Format(nameLayout))
	var p plan
	err := s.checkOwner(sc)
	if err == nil {
		p, err = s.plan(soon, string(sc.GetSource()), target, sc.GetMethod())
	}
	if err == nil {
		p.job.Schedule, p.job.Confined = sc.ID, sc.GetConfined() || !s.rightsOf(sc).May(access.Write, string(p.target.Mount.Path))
		_, err = s.submit(soon, p, nil, nil)
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	s.Log.WarnContext(ctx, "a scheduled snapshot was not made", "path", target, "error", err)
	_, err = s.step(ctx, sc.GetVolume(), &api.TreeSnapshotStep{Id: sc.ID, Step: &api.TreeSnapshotStep_Skip{Skip: resultOf(err)}}, nil)
	return err
}

// rightsOf returns what the owner of a schedule may do now.
func (s *Service) rightsOf(sc tree.Schedule) access.Rights {
	return fsm.Owner(sc.GetOwner()).Rights(s.Raft.State(), s.Secure())
}

func (s *Service) checkOwner(sc tree.Schedule) error {
	r := s.rightsOf(sc)
	return cmp.Or(r.Check(access.Read, string(sc.GetSource())), r.Check(access.Write, s.absolute(sc.GetVolume(), string(sc.GetDir()))))
}

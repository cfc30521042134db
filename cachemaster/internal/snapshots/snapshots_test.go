package snapshots

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/dirlease"
	"millrace/cachemaster/internal/native"
	"millrace/cachemaster/internal/treetest"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

// rig is a volume with the directory /work, in virtual time.
type rig struct {
	*treetest.Master

	t       *testing.T
	service *Service
	depose  func()
	// before, if it is set, comes before each step of a job, and may fail it.
	before func(context.Context, *api.TreeSnapshotStep) error
}

func withRig(t *testing.T, files int, test func(*rig)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{Master: treetest.New(t), t: t}
		r.Make(t, "work", syscall.S_IFDIR)
		for i := range files {
			r.Make(t, fmt.Sprint("work/", i), syscall.S_IFREG)
		}
		r.elect()
		defer func() { r.depose() }()
		test(r)
	})
}

func (r *rig) ApplyTree(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
	if r.before != nil {
		if err := r.before(ctx, op.GetSnapshot()); err != nil {
			return nil, err
		}
	}
	return r.Master.ApplyTree(ctx, op)
}

// elect starts a leader that knows only the state.
func (r *rig) elect() {
	log, clock := slog.New(slog.DiscardHandler), await.SystemClock{}
	stores := namespace.NewStores(nil, nil, nil, log)
	stores.Native = func(id uint64) ufs.Store { return native.Store{Trees: r, Volume: id} }
	s := New(Deps{
		Raft: r, Store: r, Volumes: native.Volumes{Service: native.New(native.Deps{Raft: r, Store: r, DirLeases: dirlease.New(clock, log), Clock: clock, Log: log})},
		Namespace: namespace.New(namespace.DefaultConfig(), time.Now, r.State, stores), Stores: stores,
		Secure:   func() bool { return false },
		SpoolDir: r.t.TempDir(), Clock: clock, Log: log,
	})
	ctx, stop := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	r.service, r.depose = s, func() {
		stop()
		running.Wait()
		s.Namespace.Close()
		stores.Close()
	}
}

// create asks for a snapshot of /work at /old.
func (r *rig) create(request *api.CreateSnapshotRequest) {
	r.t.Helper()
	request.Source, request.Path = []byte("/work"), []byte("/old")
	_, err := r.service.CreateSnapshot(authz.WithCaller(r.t.Context(), &authz.Caller{Rights: access.All("tester")}), request)
	must.OK(r.t, err)
}

func (r *rig) names(dir string) (all []string) {
	must.OK(r.t, r.Trees(func(t *tree.Tx) error {
		if n := t.At(treetest.Volume, dir); n.Exists() {
			for name := range t.Children(n.ID, "") {
				all = append(all, name)
			}
		}
		return nil
	}))
	return all
}

// wantAfter lets time pass, and compares the names in /old.
func (r *rig) wantAfter(d time.Duration, want ...string) {
	r.t.Helper()
	time.Sleep(d)
	if got := r.names("old"); !slices.Equal(got, want) {
		r.t.Fatalf("/old has the %d names %.300s, want the %d of %.300s", len(got), fmt.Sprint(got), len(want), fmt.Sprint(want))
	}
}

// holdSecondBatch has the first attempt wait halfway, until its leader ends or the channel is closed.
func (r *rig) holdSecondBatch() chan<- struct{} {
	batches, resume := 0, make(chan struct{})
	r.before = func(ctx context.Context, step *api.TreeSnapshotStep) error {
		if step.GetAdd() == nil {
			return nil
		}
		if batches++; batches == 2 {
			select {
			case <-resume:
			case <-ctx.Done():
			}
		}
		return nil
	}
	return resume
}

func TestSnapshotAppearsWholeAndOfOneInstant(t *testing.T) {
	withRig(t, 2*batchNodes, func(r *rig) {
		want, resume := r.names("work"), r.holdSecondBatch()
		r.create(&api.CreateSnapshotRequest{})
		r.wantAfter(time.Minute)
		r.Make(r.t, "work/later", syscall.S_IFREG)
		close(resume)
		r.wantAfter(time.Minute, want...)
	})
}

func TestNewLeaderBeginsASnapshotAgain(t *testing.T) {
	withRig(t, 2*batchNodes, func(r *rig) {
		r.holdSecondBatch()
		r.create(&api.CreateSnapshotRequest{})
		r.wantAfter(time.Minute)
		r.depose()
		r.Make(r.t, "work/later", syscall.S_IFREG)
		r.elect()
		r.wantAfter(time.Minute, r.names("work")...)
	})
}

func TestScheduleKeepsItsLastGoodSnapshots(t *testing.T) {
	withRig(t, 1, func(r *rig) {
		at := func(clock string) string { return "2000-01-01T" + clock + "-00Z/" } // virtual time begins on that day
		r.before = func(_ context.Context, step *api.TreeSnapshotStep) error {
			if step.GetPublish() != nil && time.Now().UTC().Hour() == 3 {
				return errs.Permission
			}
			return nil
		}
		r.create(&api.CreateSnapshotRequest{Every: "@every 1h", Keep: 2})
		r.wantAfter(30*time.Minute, at("00-00"))
		r.wantAfter(2*time.Hour, at("01-00"), at("02-00"))
		r.wantAfter(time.Hour, at("01-00"), at("02-00")) // one that fails makes no older one go

		r.depose()
		time.Sleep(5 * time.Hour)
		r.elect()
		r.wantAfter(time.Minute, at("02-00"), at("08-30")) // one makes up for all that were missed
	})
}

func TestCancelAsAJob(t *testing.T) {
	withRig(t, 2*batchNodes, func(r *rig) {
		r.holdSecondBatch()
		r.create(&api.CreateSnapshotRequest{Every: "@every 1h"})
		r.wantAfter(time.Minute)
		ctx, jobs := authz.WithCaller(r.t.Context(), &authz.Caller{Rights: access.All("tester")}), jobService{s: r.service}
		all, err := jobs.schedules(ctx)
		must.OK(r.t, err)
		removed, err := jobs.RemoveSchedule(ctx, &api.RemoveScheduleRequest{Id: all[0].GetId()})
		must.OK(r.t, err)
		j, err := jobs.GetJob(ctx, &api.GetJobRequest{Id: removed.GetLastJob()})
		if j.GetState() != api.JobState_JOB_STATE_RUNNING || j.GetFiles().GetListed() != 2*batchNodes || j.GetFiles().GetLoaded() != batchNodes-1 {
			r.t.Errorf("halfway, the job is %v: %v", j, err)
		}
		for range 2 {
			if j, err := jobs.CancelJob(ctx, &api.CancelJobRequest{Id: removed.GetLastJob()}); j.GetState() != api.JobState_JOB_STATE_CANCELED {
				r.t.Errorf("the job is %v: %v", j, err)
			}
		}
		r.wantAfter(2 * time.Hour)
	})
}

package cachemaster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"reflect"
	"sync"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/mounts"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/internal/rpc"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
)

// instance is a master from the opening of its files to their closing.
type instance struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	journal *damage.Journal
	callers *fairshare.SharedListener // over deps.GRPC
	parts
}

func (m *Master) newInstance() (_ *instance, err error) {
	next := &instance{cfg: m.cfg, deps: m.deps, log: m.log, journal: m.journal}
	next.deps.GRPC, next.deps.Raft, next.clock = m.grpc.lend(), m.raft.lend(), m.clock
	next.callers = fairshare.Listener(next.deps.GRPC, rpc.MaxConnections)
	if next.store, err = fsm.Open(filepath.Join(m.deps.DataDir, stateFile), next.stateChanged); err != nil {
		return nil, err
	}
	next.wireCluster()
	next.wireServices()
	return next, nil
}

// run serves until ctx ends or the master cannot go on, and returns when all that it started
// has ended. ending is told why, before the listeners are closed.
func (m *instance) run(ctx context.Context, ending func(error)) (err error) {
	if err := m.group.Open(context.WithoutCancel(ctx)); err != nil {
		ending(err)
		_ = m.deps.GRPC.Close() // it has served nobody
		return errors.Join(err, m.node.Close(), m.store.Close())
	}
	server := rpc.NewServer(m.serverDeps())
	ended := make(chan error, 3)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := server.Serve(m.callers); err != nil {
			ended <- fmt.Errorf("serve gRPC: %w", err)
		}
	})
	background, cancel := context.WithCancel(context.WithoutCancel(ctx))
	wg.Go(func() {
		if err := m.group.Enter(background); err == nil {
			m.runAsMember(background)
		} else if background.Err() == nil {
			ended <- err
		}
	})
	wg.Go(func() { ended <- m.group.Watch(background) })

	select {
	case <-ctx.Done():
	case <-m.store.Failed():
		err = errs.E(errs.Internal, "run state machine", "", m.store.Err())
	case <-m.node.Failed():
		err = m.node.Err()
	case err = <-m.integrity.Rejected():
	case err = <-ended:
	}
	ending(err)

	// The stop order: hand over leadership, stop RPC, scheduler, Raft, bbolt.
	if m.raft.Running() {
		m.dirTimes.PrepareHandOver(background)
		if m.raft.Leading() {
			m.attrLog.SaveAtStop(background)
		}
		m.node.HandOver(background)
	}
	m.raft.Stop()
	server.Stop(m.cfg.StopTimeout.Std())
	cancel()
	wg.Wait()
	m.invalidations.Wait()
	m.ns.Close()
	m.stores.Close()
	return errors.Join(err, m.workers.Close(), m.peers.Close(), m.node.Close(), m.store.Close())
}

// runAsMember does what every master of the group does, until ctx ends.
func (m *instance) runAsMember(ctx context.Context) {
	runAll(ctx,
		func(ctx context.Context) {
			m.raft.Run(ctx, replica.Leader{Prepare: m.prepareToLead, Serve: m.runAsLeader})
		},
		func(ctx context.Context) { m.node.Run(ctx, m.clock) },
		m.group.Run, m.group.Rejoin, m.members.Run, m.watch.Run, m.jobs.KeepFiles, m.integrity.Scrub, m.integrity.AddChecksums,
	)
}

// prepareToLead resets what this master may remember of an earlier term.
func (m *instance) prepareToLead() {
	m.ns.Forget()
	m.attrLog.TakeOver()
	m.editor.TakeOver(mounts.WritablePaths(m.store.State()))
	m.invalidations.TakeOver()
	m.native.TakeOver()
	m.members.BeganToLead()
}

// runAsLeader does what only the leader does, until ctx ends.
func (m *instance) runAsLeader(ctx context.Context) {
	m.members.Changed.Notify()
	defer m.members.Changed.Notify()
	runAll(ctx,
		func(ctx context.Context) { m.ns.Refresh(ctx, m.clock.After) },
		m.invalidations.Run, m.dirTimes.Run, m.attrLog.Run, m.rules.CheckVersions, m.mounts.SweepUploads, m.mounts.GrowCopies,
		m.jobs.Run, m.native.Run, m.native.Upkeep.Run, m.native.Uploader.Run, m.snapshots.Run, m.integrity.Lead,
	)
}

// stateChanged is told of each new state, on Raft's goroutine.
func (m *instance) stateChanged(old, next *fsm.State) {
	if old.MountsVersion != next.MountsVersion {
		m.ns.MountsChanged(next)
		m.watch.SetMounts(mounts.Paths(next))
		m.mountsChanged.Notify()
	}
	if old.MountsVersion != next.MountsVersion || !reflect.DeepEqual(old.Access, next.Access) {
		m.dirLeases.Revoke()
	}
	if old.Notices.Last() != next.Notices.Last() {
		m.posted.Notify()
	}
	regrouped := !maps.Equal(old.Masters, next.Masters)
	if regrouped {
		m.hosts.Changed.Notify()
	}
	if regrouped || old.MountsVersion != next.MountsVersion || old.PlacementEpoch != next.PlacementEpoch || old.ClusterID != next.ClusterID {
		m.members.Changed.Notify()
	}
	m.jobs.StateChanged(old, next)
}

// runAll runs the loops side by side, and returns when all have.
func runAll(ctx context.Context, loops ...func(context.Context)) {
	var wg sync.WaitGroup
	for _, loop := range loops {
		wg.Go(func() { loop(ctx) })
	}
	wg.Wait()
}

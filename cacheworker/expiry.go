package cacheworker

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/wait"
	"millrace/tier"
	"millrace/ufs"
)

const (
	// refreshers is how many files are refreshed at a time.
	refreshers = 8
	// refreshTimeout bounds the question for the version of a file.
	refreshTimeout = 30 * time.Second
	// refreshJob is the name under which refreshes take turns with load jobs.
	refreshJob = "refresh"
)

// everySecond calls do with a pause of a second in between, until ctx ends.
func everySecond(ctx context.Context, do func(ctx context.Context, now time.Time)) {
	for wait.For(ctx, time.Second) == nil {
		do(ctx, time.Now())
	}
}

// freeExpired drops the files that have reached the age of a rule with then=free.
func (w *Worker) freeExpired(ctx context.Context, now time.Time) {
	for f := range w.tier.Expired(ctx, now, false) {
		w.tier.DropFile(f.ID)
		w.counters.expiredFreed.Add(1)
	}
}

// refreshExpired refreshes the files that have reached the age of a rule with
// then=refresh. Those of an under-store that does not answer stay for the next time.
func (w *Worker) refreshExpired(ctx context.Context, now time.Time) {
	var g errgroup.Group
	g.SetLimit(refreshers)
	var silent sync.Map // the IDs of such mounts
	for f := range w.tier.Expired(ctx, now, true) {
		if _, skip := silent.Load(f.MountID); skip {
			continue
		}
		g.Go(func() error {
			err := w.refreshFile(ctx, f, now)
			if err != nil {
				w.counters.expiredFailed.Add(1)
			}
			if kind := errs.KindOf(err); kind == errs.Unavailable || kind == errs.Timeout {
				silent.Store(f.MountID, true)
			}
			return errs.Wrap(err, "refresh", f.Path)
		})
	}
	if err := g.Wait(); err != nil && ctx.Err() == nil {
		w.log.Warn("not all files that have expired could be refreshed", "first", err)
	}
}

// refreshFile asks the under-store for a file. The same version stays, another one
// takes its place, and a file that is gone is dropped.
func (w *Worker) refreshFile(ctx context.Context, f tier.File, now time.Time) error {
	info, err := w.stat(ctx, f)
	gone := errors.Is(err, errs.NotFound) || err == nil && info.Type != ufs.File
	switch {
	case err != nil && !gone:
		return err
	case info.Unsettled:
		return nil // it comes again
	case !gone && info.Tag == f.Tag && info.Size == f.Length:
		w.tier.Renew(f.ID, now)
		w.counters.expiredRenewed.Add(1)
		return nil
	}
	had, _ := w.tier.Cached(f.ID)
	w.tier.DropFile(f.ID)
	t := &block.Ticket{MountID: f.MountID, Path: f.Path, Tag: info.Tag, Length: info.Size, BlockSize: f.BlockSize}
	t.FileID = t.Derive()
	if gone || f.Replica || w.tier.Admits(tier.FileOf(t), "") != nil {
		w.counters.expiredFreed.Add(1)
		return nil //nolint:nilerr // what is not admitted is not to be loaded
	}
	for _, index := range successors(had, f.Geometry().Blocks(), t.Geometry().Blocks()) {
		if err := w.loadAtOwner(ctx, t, index); err != nil {
			return err
		}
	}
	w.counters.expiredReplaced.Add(1)
	return nil
}

// successors returns the blocks of a new version that a worker sees to: those that it
// had of the old one, and with the last of these all that the file has gained.
func successors(had []tier.BlockState, before, after int64) (blocks []int64) {
	for _, b := range had {
		blocks = append(blocks, int64(b.Index))
	}
	if slices.Contains(blocks, before-1) {
		for index := before; index < after; index++ {
			blocks = append(blocks, index)
		}
	}
	return slices.DeleteFunc(blocks, func(index int64) bool { return index >= after })
}

// stat asks the under-store for the current version of a file. Another goroutine does it, so that
// a request that cannot be canceled does not hold the worker's stop.
func (w *Worker) stat(ctx context.Context, file tier.File) (ufs.Info, error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	var info ufs.Info
	done := make(chan error, 1)
	go func() {
		if w.mounts.InTree(file.MountID, file.Tag) {
			var err error
			info, err = w.native.Store(file.MountID).Stat(ctx, file.Path)
			done <- err
			return
		}
		m, release, err := w.mounts.Use(ctx, file.MountID)
		if err != nil {
			done <- errs.E(errs.Unavailable, "", "", errors.New(err.Error())) // its kind says nothing of the file
			return
		}
		defer release()
		info, err = m.Store.Stat(ctx, file.Path)
		done <- err
	}()
	select {
	case err := <-done:
		return info, err
	case <-ctx.Done():
		return ufs.Info{}, ctx.Err()
	}
}

// loadAtOwner has a block loaded by its owner, which a new version seldom shares with
// the old one. If that fails it is loaded here, where the owner finds it.
func (w *Worker) loadAtOwner(ctx context.Context, t *block.Ticket, index int64) error {
	e := t.Geometry().Block(index)
	if id := w.owners.Owner(t, e.Offset); id != "" && id != w.ID() {
		owner := w.peers.Owner(ctx, t, e.Offset)
		if address := owner.GetAddresses().GetGrpc(); address != "" {
			err := w.loadAt(ctx, address, t, index)
			if err == nil {
				return nil
			}
			w.log.Debug("having the owner load a new version", "worker", string(id), "path", t.Path, "err", err)
		}
	}
	_, _, err := w.loader.Load(ctx, t, e)
	return err
}

// loadAt gives another worker a task of one block.
func (w *Worker) loadAt(ctx context.Context, address string, t *block.Ticket, index int64) error {
	ticket, err := t.AppendBinary(nil)
	if err != nil {
		return err
	}
	conn, err := rpcconn.Dial(address, w.deps.Security.To(security.Worker))
	if err != nil {
		return err
	}
	defer conn.Close()
	stream, err := api.NewWorkerServiceClient(conn).RunLoadTask(ctx, &api.LoadTask{
		JobId: refreshJob, Items: []*api.LoadItem{{Number: 1, Ticket: ticket, FirstBlock: uint32(index), BlockCount: 1}},
	})
	if err != nil {
		return err
	}
	result, err := stream.Recv()
	if err == nil && result.GetErrorKind() != 0 {
		return errors.New(result.GetError())
	}
	return err
}

package snapshots

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	// A job copies so many files at a time for each worker, and at most maxCopies.
	copiesPerWorker = 32
	maxCopies       = 512
	// maxTries bounds those for one file. Their pauses add up to about five minutes.
	maxTries = 16
	// A worker gets copyTimeout for a file, and the time that it takes at slowestRate, in bytes per second.
	copyTimeout = 5 * time.Minute
	slowestRate = 1 << 20
)

// copies reports whether the bytes of a node go into segments.
func (a *attempt) copies(node *api.TreeNode) bool {
	return a.job.GetMethod() == copying && node.GetOrigin().GetSize() > 0
}

// copyAll has the workers copy the files of the hidden tree from their origins.
func (a *attempt) copyAll(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(min(copiesPerWorker*max(len(a.s.Workers()), 1), maxCopies))
	err := a.spool.read(func(nodes []*api.TreeNode) error {
		for _, node := range nodes {
			if a.copies(node) && ctx.Err() == nil {
				g.Go(func() error {
					return errs.Wrap(a.copyFile(ctx, node), "copy", a.pathOf(string(node.GetOrigin().GetPath())))
				})
			}
		}
		return ctx.Err()
	})
	return cmp.Or(g.Wait(), err)
}

// copyFile tries one worker after the other. It takes the new version of an object that is replaced meanwhile.
func (a *attempt) copyFile(ctx context.Context, node *api.TreeNode) error {
	pauses := wait.Doubling(100*time.Millisecond, time.Minute, 0.5)
	for try := uint64(1); node.GetOrigin().GetSize() > 0; try++ {
		err := a.copyBy(ctx, node.GetIndex()+try, node)
		if err == nil {
			break
		}
		switch kind := errs.KindOf(err); {
		case try == maxTries, kind == errs.Permission, kind == errs.NoSpace, errors.Is(kind, errs.Unsupported), kind == errs.Invalid, kind == errs.ReadOnly:
			return err
		case kind == errs.Stale:
			if err := a.follow(ctx, node); err != nil {
				return err
			}
		}
		if err := await.Sleep(ctx, a.s.Clock, pauses.NextBackOff()); err != nil {
			return err
		}
	}
	if node.GetOrigin() != nil {
		a.run.done.add(1, node.GetOrigin().GetSize())
	}
	return nil
}

func (a *attempt) copyBy(ctx context.Context, turn uint64, node *api.TreeNode) error {
	workers := a.s.Workers()
	if len(workers) == 0 {
		return errs.Errorf(errs.Unavailable, "no worker is up")
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout+time.Duration(node.GetOrigin().GetSize()/slowestRate)*time.Second)
	defer cancel()
	m, _ := a.s.Raft.State().MountByID(a.job.GetVolume())
	return a.s.Volumes.CopyOrigin(ctx, workers[turn%uint64(len(workers))], m, a.root+node.GetIndex())
}

// follow gives a file the version that its object has now, or removes it.
func (a *attempt) follow(ctx context.Context, node *api.TreeNode) error {
	store, release, err := a.s.Stores.Use(ctx, a.source.Mount)
	if err != nil {
		return err
	}
	defer release()
	old := node.GetOrigin()
	switch now, err := store.Stat(ctx, string(old.GetPath())); {
	case errors.Is(err, errs.NotFound), err == nil && now.Type != ufs.File:
		node.Origin = nil
		a.run.found.add(-1, -old.GetSize())
	case namespace.Passing(err): // the next try comes here again
		return nil
	case err != nil:
		return err
	default:
		node.Origin, node.Inode.MtimeNs = a.originOf(ufs.Object{Path: now.Path, Tag: now.Tag, Length: now.Size}), now.MTime.UnixNano()
		a.run.found.add(0, now.Size-old.GetSize())
	}
	_, err = a.step(ctx, &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Replace{Replace: node}})
	return err
}

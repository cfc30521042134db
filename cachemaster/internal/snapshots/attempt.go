package snapshots

import (
	"context"

	"millrace/api"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// attempt is one try to build and publish the tree of a job.
type attempt struct {
	s      *Service
	job    tree.Snapshot
	run    *run
	source namespace.Place
	spool  *spool
	maker  *access.Account // nil if modes do not apply

	number uint64
	root   uint64
}

func (s *Service) attempt(ctx context.Context, j tree.Snapshot, r *run) (err error) {
	ctx = modes.Resume(ctx, j.GetAccount())
	a := &attempt{s: s, job: j, run: r, maker: access.AccountIn(ctx)}
	slots, list := s.runs.objects, a.listObjects
	if j.GetMethod() == share {
		slots, list = s.runs.trees, a.listTree
	}
	if err := slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer slots.Release(1)
	r.found.reset()
	r.done.reset()

	var bound bool
	if a.source.Mount, bound = s.Raft.State().MountByID(j.GetSourceMount()); !bound {
		return errs.Errorf(errs.NotFound, "the under-store of %s is not bound any more", j.GetSource())
	}
	a.source.Path, _ = nspath.Rel(string(j.GetSource()), string(a.source.Mount.Path))
	if a.spool, err = newSpool(s.SpoolDir); err != nil {
		return err
	}
	defer a.spool.close()
	if a.number, err = a.step(ctx, &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Begin{Begin: true}}); err != nil {
		return err
	}
	if err := list(ctx); err != nil {
		return errs.WrapOnce(err, "list", string(j.GetSource()))
	}
	return a.build(ctx)
}

// step returns the ID of the result.
func (a *attempt) step(ctx context.Context, step *api.TreeSnapshotStep) (uint64, error) {
	step.Id, step.Attempt = a.job.ID, a.number
	result, err := a.s.step(ctx, a.job.GetVolume(), step, nil)
	return result.GetId(), err
}

// note spools a name. size is that of its file.
func (a *attempt) note(node *api.TreeNode, size int64) error {
	n := tree.Inode{TreeInode: node.GetInode()}
	if !n.IsDir() {
		a.run.found.add(1, size)
	}
	if a.job.GetConfined() && access.LeadsAnywhere(string(n.GetTarget())) {
		n.Opaque, n.ByTarget = true, false
	}
	if a.maker != nil && n.Exists() {
		n.Apply(modes.Copied(a.maker, n.Attr().Known(), n.IsDir()))
		if modes.IsDevice(n.Type(), n.GetDevice()) {
			return errs.Errorf(errs.Permission, "only an administrator may copy the device %q", node.GetName())
		}
	}
	return a.spool.add(node)
}

// build makes a tree of what was spooled, and publishes it.
func (a *attempt) build(ctx context.Context) (err error) {
	if a.root, err = a.step(ctx, &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Reserve{Reserve: a.spool.inodes}}); err != nil {
		return err
	}
	err = a.spool.read(func(nodes []*api.TreeNode) error {
		add := &api.TreeSnapshotStep_Add{Add: &api.TreeNodes{Nodes: nodes}}
		_, err := a.s.batch(ctx, a.job.GetVolume(), &api.TreeSnapshotStep{Id: a.job.ID, Attempt: a.number, Step: add})
		for _, node := range nodes {
			if n := (tree.Inode{TreeInode: node.GetInode()}); !n.IsDir() && !a.copies(node) {
				a.run.done.add(1, n.GetSize())
			}
		}
		return err
	})
	if err == nil && a.job.GetMethod() == copying {
		err = a.copyAll(ctx)
	}
	if err != nil {
		return err
	}
	totals := &api.SnapshotTotals{Files: a.run.found.files.Load(), Bytes: a.run.found.bytes.Load()}
	_, err = a.step(ctx, &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Publish{Publish: totals}})
	return err
}

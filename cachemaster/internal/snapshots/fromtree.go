package snapshots

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/tree"
)

// listTree spools a native tree as it is at one instant.
func (a *attempt) listTree(ctx context.Context) error {
	modes := a.s.Modes.For(ctx)
	if err := modes.Read(ctx, string(a.job.GetSource())); err != nil {
		return err
	}
	var seen errgroup.Group
	err := a.s.Store.TreesAtOnce(func(t *tree.Tx) error {
		thaw := &api.TreeSnapshotStep{Step: &api.TreeSnapshotStep_Seen{Seen: t.Counter()}}
		seen.Go(func() error { // a transaction must not wait for Raft
			_, err := a.step(ctx, thaw)
			return err
		})
		top, err := t.ResolveToRead(a.source.Mount.ID, a.source.Path, true)
		if err == nil {
			err = modes.ReadTree(ctx, t, a.source.Mount, top)
		}
		if err != nil {
			return err
		}
		for node, n := range t.Nodes(top) {
			if err := cmp.Or(a.note(node, n.GetSize()), ctx.Err()); err != nil {
				return err
			}
		}
		return nil
	})
	return cmp.Or(seen.Wait(), err)
}

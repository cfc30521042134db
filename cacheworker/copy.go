package cacheworker

import (
	"context"

	"millrace/api"
	"millrace/cacheworker/internal/copier"
	"millrace/internal/errs"
	"millrace/ufs"
)

// copyShare is the part of max_inflight_bytes that copies to one under-store may hold in memory.
const copyShare = 4

func (w *Worker) newCopier() *copier.Service {
	return copier.New(copier.Config{
		Origin: w.source, Tree: w.native, Sender: w.sender, Store: w.mounts.Store, Source: w.findMount, Target: w.copyTarget, Meter: w.writes,
		Join: w.loader.Join, UntilStop: w.untilStop, Memory: int64(w.cfg.MaxInflightBytes) / copyShare, SpoolDir: w.deps.DataDir,
	})
}

// copyTarget is copier.Config.Target. The leader may know of a change of the mount before this
// worker does.
func (w *Worker) copyTarget(ctx context.Context, id uint64, tree bool) (m *api.UFSMount, _ error) {
	agrees := func() bool {
		m := w.mounts.Spec(id)
		return ufs.Writable(m.GetOptions()) && hasTree(m) == tree
	}
	if !agrees() {
		_ = w.refresh(ctx, agrees) // without an answer the table stands
	}
	if m = w.mounts.Spec(id); !agrees() {
		return nil, errs.Errorf(errs.Unavailable, "the target's under-store was unbound, or its option write was changed").WithHint("see `millrace ufs ls`")
	}
	return m, nil
}

package fsck

import (
	"context"
	"fmt"
	"slices"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/progress"
	"millrace/internal/text"
)

// disk is the replicas that a worker has.
type disk struct {
	ids   []uint64 // ascending
	named []bool
}

// findUnreferenced counts the replicas on disks that the tables do not name. A replica is recorded
// before it is written and forgotten after it is deleted, so it must be on its disk both before
// and after the tables are read.
func (r *run) findUnreferenced(ctx context.Context) error {
	workers, disks := r.keeper.Cluster().Workers, make(map[string]disk)
	for _, w := range workers {
		ids := r.listOrReport(ctx, w)
		disks[w.ID] = disk{ids, make([]bool, len(ids))}
	}
	for worker, id := range r.pager.Replicas() {
		if i, there := slices.BinarySearch(disks[worker].ids, id); there {
			disks[worker].named[i] = true
		}
	}
	if err := r.pager.Pause(); err != nil {
		return err
	}
	for _, w := range workers {
		d := disks[w.ID]
		if !slices.Contains(d.named, false) {
			continue
		}
		ids := slices.DeleteFunc(r.listOrReport(ctx, w), func(id uint64) bool {
			i, there := slices.BinarySearch(d.ids, id)
			return !there || d.named[i]
		})
		if err := r.settle(ctx, w.ID, ids); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) list(ctx context.Context, w upkeep.Worker) ([]uint64, error) {
	ctx, cancel := progress.WithTimeout(ctx, callTimeout)
	defer cancel()
	return r.keeper.List(ctx, w)
}

// listOrReport returns nothing for a worker that is down.
func (r *run) listOrReport(ctx context.Context, w upkeep.Worker) []uint64 {
	if !w.Up {
		return nil
	}
	ids, err := r.list(ctx, w)
	if err != nil {
		r.found(1, &api.FsckFinding{Kind: unchecked, Detail: err.Error(), Workers: []string{w.ID}})
	}
	return ids
}

// settle reports a worker's unreferenced replicas, and buries them if that was asked for.
func (r *run) settle(ctx context.Context, worker string, ids []uint64) error {
	if len(ids) == 0 {
		return nil
	}
	detail, found := text.Plural(int64(len(ids)), "replica belongs", "replicas belong")+" to no segment", r.summary.GetFound()
	switch {
	case !r.request.GetRemoveUnreferenced():
	case found[inconsistent]+found[damaged]+found[unavailable]+found[suspect] > 0:
		detail += "; none is removed while files cannot be read or the tree is inconsistent, since it may have their bytes"
	default:
		var buried int64
		for some := range slices.Chunk(ids, tree.MaxBuried) {
			result, err := r.keeper.Apply(ctx, &api.TreeOp{Change: &api.TreeOp_Bury{Bury: &api.TreeBury{Worker: worker, Replicas: some}}})
			if err != nil {
				return err
			}
			buried += int64(result.GetId())
		}
		r.summary.RemovedReplicas += buried
		if detail += fmt.Sprintf("; %d will be deleted", buried); buried < int64(len(ids)) {
			detail += ", and the others have IDs that these masters have not given out"
		}
	}
	r.found(int64(len(ids)), &api.FsckFinding{Kind: unreferenced, Detail: detail, Workers: []string{worker}})
	return nil
}

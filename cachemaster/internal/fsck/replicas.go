package fsck

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/upkeep"
	"millrace/internal/errs"
	"millrace/internal/progress"
)

const (
	// For each worker, checksPerWorker replicas are read at a time.
	checksPerWorker = 2
	maxChecks       = 128
	// callTimeout bounds a read or a listing by a worker. The keeper bounds its checks itself.
	callTimeout = 2 * time.Minute
)

// checkSegments has the replicas of segments read. The keeper records their damage, and repairs it.
func (r *run) checkSegments(ctx context.Context, ids []uint64) error {
	all, within := errgroup.WithContext(ctx)
	all.SetLimit(min(checksPerWorker*max(len(r.keeper.Cluster().Workers), 1), maxChecks))
	for _, id := range ids {
		if within.Err() != nil {
			break
		}
		all.Go(func() error { return cmp.Or(r.checkSegment(within, id), r.flush(within)) })
	}
	return cmp.Or(all.Wait(), ctx.Err())
}

func (r *run) checkSegment(ctx context.Context, id uint64) error {
	s, err := r.keeper.Segment(id)
	if err != nil && !errors.Is(err, errs.Corrupt) { // which was reported
		return err
	}
	if s.GetLive() == 0 || tree.IsInline(s) { // it was freed, or is not written yet
		return nil
	}
	standing := r.keeper.Standing(id, s)
	lacking := standing.Usable < standing.Wanted
	for _, c := range standing.Copies {
		if c.Replica.GetLength() == 0 {
			continue
		}
		kind, detail, err := r.checkReplica(ctx, id, c)
		if err != nil {
			return err
		}
		if kind != "" {
			lacking = true
			r.found(1, &api.FsckFinding{Kind: kind, Detail: detail, Segment: id, Workers: []string{c.Replica.GetWorker()}})
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.summary.Segments++
	if standing.EncodedLength > 0 {
		r.summary.EncodedSegments, r.summary.SavedBytes = r.summary.GetEncodedSegments()+1, r.summary.GetSavedBytes()+standing.Saved
	}
	r.lacking = r.lacking || lacking
	return nil
}

// checkReplica returns the kind of what is wrong with a replica; "" if nothing is.
func (r *run) checkReplica(ctx context.Context, segment uint64, c upkeep.Copy) (kind, detail string, _ error) {
	switch quick := r.request.GetQuick(); {
	case c.State == upkeep.Silent:
		return unchecked, "its worker is down", nil
	case quick && c.State == upkeep.Damaged:
		return badReplica, "it was found damaged or missing earlier", nil
	case quick:
		return "", "", nil
	}
	damage, err := r.keeper.Check(ctx, segment, c.Replica)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case errors.Is(err, errs.NotFound): // it was dropped meanwhile
		return "", "", nil
	case ctx.Err() != nil, err != nil && damage != "": // without the record of the damage no file would be named
		return "", "", cmp.Or(ctx.Err(), err)
	case err != nil:
		r.failed[c.Worker.ID] = true
		return unchecked, err.Error(), nil
	}
	r.summary.ReadReplicas++
	progress.Reporter(ctx).Report(progress.Step{Bytes: c.Replica.GetLength()})
	if damage != "" {
		return badReplica, damage, nil
	}
	r.summary.ReadBytes += c.Replica.GetLength()
	return "", "", nil
}

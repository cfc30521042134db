package upkeep

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/progress"
)

// A worker that starts, or whose disk has changed, may lack what it has confirmed: the disk may be
// another one, or an old image. So the next survey compares its files with the trees.

const (
	// maxAudits bounds the workers that one survey does that for.
	maxAudits = 16
	// listTimeout is how long the lists may stall.
	listTimeout = 5 * time.Second
)

// inventory is the replicas on a worker's disk.
type inventory struct {
	ids     []uint64 // ascending
	lengths []int64  // of their files
}

// has reports whether the disk has a replica, in its whole length.
func (in *inventory) has(r *api.TreeReplica) bool {
	i, there := slices.BinarySearch(in.ids, r.GetId())
	return there && i < len(in.lengths) && in.lengths[i] >= r.GetLength()
}

// list asks the workers that are to be audited which replicas they have. It reports whether some are
// left for the next survey.
func (s *surveyor) list(ctx context.Context, f *findings) (left bool) {
	ctx, cancel := progress.WithTimeout(ctx, listTimeout)
	defer cancel()
	for id, m := range f.members { // in an order that differs, so that one that hangs delays no other for long
		if !m.Up || m.disk.GetEpoch() == s.audited[id] {
			continue
		}
		if len(f.listed) == maxAudits {
			return true
		}
		if in, err := s.inventoryOf(ctx, m.Worker, true); err == nil {
			f.listed[id] = in
		} else {
			left = true
		}
	}
	return left
}

// List returns the IDs of the replicas on a worker's disk, ascending.
func (k *Keeper) List(ctx context.Context, w Worker) (ids []uint64, _ error) {
	in, err := k.inventoryOf(ctx, w, false)
	if err != nil {
		return nil, err
	}
	return in.ids, nil
}

func (k *Keeper) inventoryOf(ctx context.Context, w Worker, withLengths bool) (*inventory, error) {
	client, err := k.Dial(w)
	if err != nil {
		return nil, err
	}
	in := &inventory{}
	stream, err := client.ListReplicas(ctx, &api.ListReplicasRequest{Worker: w.ID, WithLengths: withLengths})
	for err == nil {
		var reply *api.ListReplicasReply
		if reply, err = stream.Recv(); err == nil {
			in.ids, in.lengths = append(in.ids, reply.GetReplicas()...), append(in.lengths, reply.GetLengths()...)
			progress.Reporter(ctx).Report(progress.Step{})
		}
	}
	if errors.Is(err, io.EOF) {
		return in, nil
	}
	return nil, errs.Wrap(cmp.Or(context.Cause(ctx), err), "list the replicas of worker", w.ID)
}

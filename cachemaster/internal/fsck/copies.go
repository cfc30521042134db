package fsck

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxCounted bounds the extents that Copies looks at. A file that was written in sequence has so
// many at a TiB.
const maxCounted = 1 << 14

// Copies implements api.FsckServiceServer.
func (s *Service) Copies(ctx context.Context, r *api.CopiesRequest) (*api.CopiesReply, error) {
	if err := s.raft.Confirm(ctx); err != nil {
		return nil, err
	}
	found, err := s.resolve(string(r.GetPath()))
	if err != nil {
		return nil, err
	} else if found[0].IsDir() {
		return nil, errs.IsDir
	}
	m, _ := s.raft.State().MountByID(found[0].GetVolume())
	wanted, _ := ufs.ParseCopies(m.Options) // it was checked when it was set
	reply, usable, counted := &api.CopiesReply{Wanted: uint32(wanted), Usable: uint32(wanted)}, math.MaxInt, 0
	parts := make(map[[2]string]*api.WorkerCopy)
	pager := tree.NewPager(s.keeper.Trees, ctx.Err)
	for span := range pager.Spans(found[0].GetContent()) {
		if counted++; counted > maxCounted {
			reply.Partial = true
			break
		}
		standing := s.keeper.Standing(span.Segment, pager.Segment(span.Segment))
		usable = min(usable, standing.Usable)
		reply.Usable, reply.Bytes = uint32(usable), reply.GetBytes()+span.Length
		for _, c := range standing.Copies {
			k := [2]string{c.Replica.GetWorker(), c.State}
			if parts[k] == nil {
				parts[k] = &api.WorkerCopy{Worker: k[0], Domain: c.Worker.Domain, State: c.State}
			}
			parts[k].Bytes += span.Length
		}
	}
	err = pager.Pause()
	reply.Workers = slices.SortedFunc(maps.Values(parts), func(a, b *api.WorkerCopy) int {
		return cmp.Or(cmp.Compare(a.GetWorker(), b.GetWorker()), cmp.Compare(a.GetState(), b.GetState()))
	})
	return reply, err
}

package fsck

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxCounted bounds the extents that Copies looks at. A file that was written in sequence has so
// many at a TiB.
const maxCounted = 1 << 14

// part tells the entries of a reply apart.
type part struct {
	worker, state string
	shards        bool
}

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
	parts := make(map[part]*api.WorkerCopy)
	pager := tree.NewPager(s.keeper.Trees, ctx.Err)
	for span := range pager.Spans(found[0].GetContent()) {
		if counted++; counted > maxCounted {
			reply.Partial = true
			break
		}
		segment := pager.Segment(span.Segment)
		standing, stored := s.keeper.Standing(span.Segment, segment), span.Length
		if usable = min(usable, standing.Usable); tree.Encoded(segment) {
			usable, stored = min(usable, wanted), block.ShardSize(span.Length)
			reply.EncodedBytes += span.Length
			reply.SavedBytes += standing.Saved * span.Length / max(segment.GetLive(), 1)
		} else if standing.Inline {
			reply.InlineBytes += span.Length
		}
		reply.Usable, reply.Bytes = uint32(usable), reply.GetBytes()+span.Length
		for _, c := range standing.Copies {
			k := part{c.Replica.GetWorker(), c.State, tree.Encoded(segment)}
			if parts[k] == nil {
				parts[k] = &api.WorkerCopy{Worker: k.worker, Domain: c.Worker.Domain, State: c.State, Shards: k.shards}
			}
			parts[k].Bytes += stored
		}
	}
	err = pager.Pause()
	reply.Workers = slices.SortedFunc(maps.Values(parts), func(a, b *api.WorkerCopy) int {
		return cmp.Or(cmp.Compare(a.GetWorker(), b.GetWorker()), cmp.Compare(a.GetState(), b.GetState()), cmp.Compare(a.GetBytes(), b.GetBytes()))
	})
	return reply, err
}

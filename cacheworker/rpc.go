package cacheworker

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/fetch"
	"millrace/internal/errs"
	"millrace/tier"
)

// rpc answers the masters. It is what the worker's gRPC server serves.
type rpc struct {
	api.UnimplementedWorkerServiceServer
	w *Worker
}

// Drop implements api.WorkerServiceServer. It stops when the caller gives up, except for a removed mount:
// nobody asks again about that.
func (s rpc) Drop(ctx context.Context, in *api.DropRequest) (*api.DropReply, error) {
	mounts, out := []uint64{in.GetMountId()}, &api.DropReply{}
	if in.GetMountId() == 0 {
		mounts = s.w.mounts.Removed()
	}
	if !s.w.mounts.Known(in.GetMountId()) {
		ctx = context.WithoutCancel(ctx)
	}
	if in.GetKeepPinned() {
		if err := s.w.catchUpWithRules(ctx, in.GetRulesVersion()); err != nil {
			return nil, errs.Wrap(err, "drop", string(in.GetPath()))
		}
	}
	for _, id := range mounts {
		d, err := s.w.tier.DropContext(ctx, tier.Place{MountID: id, Path: string(in.GetPath())}, in.GetKeepPinned())
		if err != nil {
			return nil, errs.Wrap(err, "drop", string(in.GetPath()))
		}
		out.Files += int64(d.Files)
		out.Bytes += d.Bytes
		out.KeptBytes += d.Kept
	}
	return out, nil
}

// maxCachedFiles bounds one Cached request.
const maxCachedFiles = 100_000

// Cached implements api.WorkerServiceServer.
func (s rpc) Cached(_ context.Context, in *api.CachedRequest) (*api.CachedReply, error) {
	if len(in.GetFileIds()) > maxCachedFiles {
		return nil, errs.E(errs.Invalid, "look up cached files", "", errors.New("too many files at a time"))
	}
	out := &api.CachedReply{Files: make([]*api.CachedFile, 0, len(in.GetFileIds()))}
	for _, b := range in.GetFileIds() {
		var id block.FileID
		if len(b) != len(id) {
			return nil, errs.E(errs.Invalid, "look up cached files", "", errors.New("a file ID has 16 bytes"))
		}
		copy(id[:], b)
		blocks, bytes := s.w.tier.Cached(id)
		f := &api.CachedFile{Bytes: bytes, Blocks: make([]*api.CachedBlock, 0, len(blocks))}
		for _, b := range blocks {
			f.Blocks = append(f.Blocks, &api.CachedBlock{Index: b.Index, Bytes: b.CachedBytes})
		}
		out.Files = append(out.Files, f)
	}
	return out, nil
}

// CachedUsage implements api.WorkerServiceServer.
func (s rpc) CachedUsage(ctx context.Context, in *api.CachedUsageRequest) (*api.CachedUsageReply, error) {
	files, bytes := s.w.tier.UsageContext(ctx, in.GetMountId(), string(in.GetPath()))
	return &api.CachedUsageReply{Files: int64(files), Bytes: bytes}, nil
}

// Figures implements api.WorkerServiceServer.
func (s rpc) Figures(context.Context, *api.FiguresRequest) (*api.FiguresReply, error) {
	now := member{s.w}.HeartbeatRequest()
	return &api.FiguresReply{Tiers: now.GetTiers(), Counters: now.GetCounters(), UfsTroubles: now.GetUfsTroubles()}, nil
}

// RunLoadTask implements api.WorkerServiceServer.
func (s rpc) RunLoadTask(task *api.LoadTask, stream grpc.ServerStreamingServer[api.LoadResult]) error {
	ctx, release := s.w.untilStop(stream.Context())
	defer release()
	err := s.w.loader.RunTask(ctx, task, stream.Send)
	if err != nil && stream.Context().Err() == nil && ctx.Err() != nil {
		err = fetch.ErrStopping
	}
	return err
}

// LoadLosses implements api.WorkerServiceServer.
func (s rpc) LoadLosses(_ context.Context, in *api.LoadLossesRequest) (*api.LoadLossesReply, error) {
	return s.w.loader.Losses(in), nil
}

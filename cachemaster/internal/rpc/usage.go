package rpc

import (
	"context"
	"errors"
	"slices"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/internal/members"
	"millrace/internal/errs"
	"millrace/internal/progress"
	"millrace/ufs"
)

// Usage implements api.NamespaceServiceServer. Workers are asked for the versions that
// the listing shows, so whatever else they hold at the path does not count.
func (s *namespaceService) Usage(ctx context.Context, r *api.UsageRequest) (*api.UsageReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	reply, modes, p := &api.UsageReply{}, s.Modes.For(ctx), string(r.GetPath())
	var leftOut func(ufs.LeftOut)
	if r.GetWithLeftOut() {
		leftOut = modes.LeftOut(ctx, (&usageLeftOut{reply: reply}).add)
	}
	cached := usageCached{reply: reply, conns: s.Workers, workers: s.Members.Live()}
	report := progress.Reporter(ctx)
	for f, err := range modes.Files(ctx, p, s.Namespace.FilesAt(ctx, p, "", false, leftOut), leftOut) {
		if err != nil {
			return nil, err
		}
		if reply.Truncated = r.GetMaxFiles() > 0 && reply.GetFiles() == r.GetMaxFiles(); reply.GetTruncated() {
			break
		}
		reply.Files++
		reply.Bytes += f.Info.Size
		report.Report(progress.Step{Files: 1, Bytes: f.Info.Size})
		if f.Info.Size > 0 {
			cached.add(ctx, s.Namespace.Ticket(&f).FileID)
		}
	}
	cached.flush(ctx)
	return reply, ctx.Err()
}

// usageCached sums what is cached of files into an answer, a batch at a time.
type usageCached struct {
	reply   *api.UsageReply
	conns   *members.Pool
	workers []members.Worker // one that fails is not asked again: each batch would wait for it
	ids     [][]byte
}

func (u *usageCached) add(ctx context.Context, id block.FileID) {
	if u.ids = append(u.ids, id[:]); len(u.ids) == listBatch {
		u.flush(ctx)
	}
}

func (u *usageCached) flush(ctx context.Context) {
	files, silent := u.conns.Cached(ctx, u.workers, u.ids)
	for _, f := range files {
		once := f.Sum()
		u.reply.CachedBytes += once
		u.reply.CopyBytes += f.Held - once
	}
	u.reply.Partial = u.reply.GetPartial() || len(silent) > 0
	u.workers = slices.DeleteFunc(u.workers, func(w members.Worker) bool { return silent[w.ID] })
	u.ids = nil
}

// usageLeftOut gathers what a sum lacks into its answer.
type usageLeftOut struct {
	reply              *api.UsageReply
	unsupported, bytes int // of those that are named
}

// maxUnsupported bounds the names without a place in a tree of files that one
// answer carries, so that failures still fit.
const maxUnsupported = listBatch / 10

func (u *usageLeftOut) add(o ufs.LeftOut) {
	unsupported := errors.Is(o.Err, errs.Unsupported)
	if unsupported {
		u.reply.LeftOutUnsupported++
	} else {
		u.reply.LeftOutFailed++
	}
	if len(u.reply.LeftOut) >= listBatch || u.bytes >= batchTarget || unsupported && u.unsupported >= maxUnsupported {
		return
	}
	if unsupported {
		u.unsupported++
	}
	told := leftOutProto(o)
	u.bytes += leftOutBytes(told)
	u.reply.LeftOut = append(u.reply.LeftOut, told)
}

package cachemaster

import (
	"context"
	"errors"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Usage implements api.NamespaceServiceServer. Workers are asked for the versions that
// the listing shows, so whatever else they hold at the path does not count.
func (s *namespaceService) Usage(ctx context.Context, r *api.UsageRequest) (*api.UsageReply, error) {
	if _, err := s.m.begin(ctx, 0); err != nil {
		return nil, err
	}
	reply := &api.UsageReply{}
	var leftOut func(ufs.LeftOut)
	if r.GetWithLeftOut() {
		leftOut = (&usageLeftOut{reply: reply}).add
	}
	cached := usageCached{reply: reply, conns: s.m.workers, workers: s.m.members.reachable(true), timeout: s.m.cfg.WorkerTimeout.Std()}
	for f, err := range s.m.ns.FilesAt(ctx, string(r.GetPath()), "", false, leftOut) {
		if err != nil {
			return nil, err
		}
		if reply.Truncated = r.GetMaxFiles() > 0 && reply.GetFiles() == r.GetMaxFiles(); reply.GetTruncated() {
			break
		}
		reply.Files++
		reply.Bytes += f.Info.Size
		if f.Info.Size > 0 {
			cached.add(ctx, s.m.ns.Ticket(&f).FileID)
		}
	}
	cached.flush(ctx)
	return reply, ctx.Err()
}

// usageCached sums what is cached of files into an answer, a batch at a time.
type usageCached struct {
	reply   *api.UsageReply
	conns   *workerConns
	workers []workerAddr // one that fails is not asked again: each batch would wait for it
	timeout time.Duration
	ids     [][]byte
}

func (u *usageCached) add(ctx context.Context, id block.FileID) {
	if u.ids = append(u.ids, id[:]); len(u.ids) == listBatch {
		u.flush(ctx)
	}
}

func (u *usageCached) flush(ctx context.Context) {
	files, silent := u.conns.cached(ctx, u.workers, u.timeout, u.ids)
	for _, f := range files {
		once := f.sum()
		u.reply.CachedBytes += once
		u.reply.CopyBytes += f.held - once
	}
	u.reply.Partial = u.reply.GetPartial() || len(silent) > 0
	u.workers = slices.DeleteFunc(u.workers, func(w workerAddr) bool { return silent[w.id] })
	u.ids = nil
}

// usageLeftOut gathers what a sum lacks into its answer.
type usageLeftOut struct {
	reply              *api.UsageReply
	unsupported, bytes int // of those that are named
}

// maxUnsupported bounds the names without a place in a tree of files that one
// answer carries, so that there is room for what failed.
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

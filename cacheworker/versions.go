package cacheworker

import (
	"context"
	"errors"
	"slices"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/tier"
)

// versionsPage is after how many files and versions a page of a tree ends.
const versionsPage = 1000

// replacesTimeout is how long a read waits to learn whether its version may be cached.
const replacesTimeout = 2 * time.Second

// replaces is fetch.Config.Replaces.
func (w *Worker) replaces(ctx context.Context, f, pinned tier.File) bool {
	ctx, cancel := context.WithTimeout(ctx, replacesTimeout)
	defer cancel()
	current := func(v tier.File) bool {
		info, err := w.stat(ctx, v)
		return err == nil && info.Tag == v.Tag && info.Size == v.Length
	}
	// Under write-back, the bucket still has the old version while the new one is pending.
	return current(f) && !(w.mounts.InTree(pinned.MountID, pinned.Tag) && current(pinned))
}

// ListVersions implements api.WorkerServiceServer.
func (s rpc) ListVersions(_ context.Context, in *api.ListVersionsRequest) (*api.ListVersionsReply, error) {
	out, named := &api.ListVersionsReply{}, 0
	add := func(v tier.Versions) {
		f := &api.FileVersions{Path: []byte(v.Path)}
		for _, id := range v.IDs {
			f.FileIds = append(f.FileIds, id[:])
		}
		out.Files, named = append(out.Files, f), named+1+len(v.IDs)
	}
	for _, p := range in.GetFiles() {
		if v, ok := s.w.tier.VersionsOf(tier.Place{MountID: in.GetMountId(), Path: string(p)}); ok {
			add(v)
		}
	}
	if len(in.GetFiles()) > 0 {
		return out, nil
	}
	for v := range s.w.tier.VersionsBelow(tier.Place{MountID: in.GetMountId(), Path: string(in.GetTree())}, string(in.GetAfter())) {
		if out.More = named >= versionsPage; out.GetMore() {
			break
		}
		add(v)
	}
	return out, nil
}

// MarkVersions implements api.WorkerServiceServer.
func (s rpc) MarkVersions(_ context.Context, in *api.MarkVersionsRequest) (*api.MarkVersionsReply, error) {
	if slices.ContainsFunc(slices.Concat(in.GetOutdated(), in.GetCurrent()), func(id []byte) bool { return len(id) != len(block.FileID{}) }) {
		return nil, errs.E(errs.Invalid, "mark versions", "", errors.New("a file ID has 16 bytes"))
	}
	for _, id := range in.GetOutdated() { // first, since their pins may be in the way
		s.w.tier.MarkOutdated(block.FileID(id))
	}
	for _, id := range in.GetCurrent() {
		s.w.tier.MarkCurrent(block.FileID(id))
	}
	return &api.MarkVersionsReply{}, nil
}

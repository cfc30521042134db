package invalidation

import (
	"context"
	"errors"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
)

// MaxSyncs is the limit of syncs under way that the users share, and apart from them of those of
// sync_interval. Each may take sync_memory_bytes.
const MaxSyncs = 4

// Sync implements api.NoticeServiceServer.
func (s *Service) Sync(ctx context.Context, r *api.SyncRequest) (*api.SyncReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	p := string(r.GetPath())
	c, index, err := s.syncNow(ctx, p)
	if err != nil {
		return nil, errs.Wrap(err, "sync", p)
	}
	files := func(t namespace.Tally) *api.SyncFiles {
		return &api.SyncFiles{Count: t.Count, Paths: convert.Paths[[]byte](t.Paths)}
	}
	reply := &api.SyncReply{
		Index: index, Files: c.Files, Uncompared: c.Uncompared, SinceSync: c.SinceSync,
		Added: files(c.Added), Changed: files(c.Changed), Removed: files(c.Removed),
	}
	for _, o := range c.Failed {
		reply.Failures = append(reply.Failures, &api.SyncFailure{Path: []byte(o.Path), Reason: strings.ToValidUTF8(o.Err.Error(), "?")})
	}
	reply.Followers, reply.SilentMasters = s.awaitAll(ctx, index)
	return reply, nil
}

// syncNow compares p and posts the whole tree, whatever differs: mounts may have cached what no
// sync ever saw.
func (s *Service) syncNow(ctx context.Context, p string) (c *namespace.Comparison, index uint64, err error) {
	user := string(authz.OwnerOf(ctx))
	if err := s.Syncs.Acquire(ctx, user); err != nil {
		return nil, 0, err
	}
	defer s.Syncs.Release(user)
	if c, err = s.Namespace.Compare(ctx, p); err != nil {
		return nil, 0, err
	}
	if c.Missing && c.Removed.Count == 0 {
		s.PostTree(ctx, p)
		return nil, 0, errs.E(errs.NotFound, "", "", errors.New("there is no such file or directory, and no file was known there")).
			WithHint("if it was removed, sync the directory above it")
	}
	index, err = s.publish(ctx, p, c, true)
	return c, index, err
}

// publish posts what a comparison of p found, and has it loaded. It posts the whole tree
// if that is asked for, or if the comparison cannot name all that differs. The index is
// 0 if there was nothing to post.
func (s *Service) publish(ctx context.Context, p string, c *namespace.Comparison, tree bool) (index uint64, err error) {
	arrived := slices.Concat(c.Added.Paths, c.Changed.Paths)
	allArrived := c.SinceSync && c.Added.Named() && c.Changed.Named()
	removed, trees := c.Removed.Paths, []string(nil)
	if tree || !allArrived || !c.Removed.Named() {
		removed, trees = nil, []string{p} // which covers the directories in it
	}
	if c.Missing {
		removed = []string{p}
	}
	paths := slices.Concat(arrived, c.Removed.Paths, s.Namespace.Emptied(ctx, removed))
	if len(paths)+len(trees) == 0 {
		return 0, nil
	}
	if index, err = s.Post(ctx, paths, trees); err != nil {
		return 0, err
	}
	if !allArrived && c.Files > 0 {
		arrived = []string{p}
	}
	if s.startLoads(ctx, arrived) {
		s.Namespace.Accept(c)
	}
	return index, nil
}

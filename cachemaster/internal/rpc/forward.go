package rpc

import (
	"cmp"
	"context"
	"fmt"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/errs"
	"millrace/internal/s3call"
)

// Forward implements api.WriteServiceServer.
func (s *writeService) Forward(ctx context.Context, in *api.S3Request) (*api.S3Reply, error) {
	r, deposed := wire.ToS3Request(in), s.Raft.Deposed()
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	if !r.Op.Spec().Changes {
		reply, err := s.Editor.Forward(ctx, r)
		if r.Op == s3call.ListVersions {
			s.Invalidations.ConfirmListed(ctx)
		}
		return wire.FromS3Reply(reply), err
	}
	// Like an edit it outlives its caller, so that caches are invalidated after the change.
	leading, cancel := s.whileLeading(context.WithoutCancel(ctx), deposed)
	defer cancel()
	reply, failed := s.Editor.Forward(leading, r)
	err := cmp.Or(s.Raft.Confirm(ctx), s.DirTimes.Secure(ctx, r.Path))
	if err == nil && failed == nil && reply.Status/100 == 2 {
		err = s.Invalidations.AwaitHolders(ctx, in.GetSubscriber(), []string{r.Path}, nil)
	}
	if err != nil {
		// Not errs.NotLeader, after which the client would send it again.
		return nil, errs.E(errs.Unavailable, "", "", fmt.Errorf("the change may have been made: %s", err.Error()))
	}
	return wire.FromS3Reply(reply), failed
}

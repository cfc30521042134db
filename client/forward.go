package client

import (
	"context"
	"errors"
	gopath "path"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/s3call"
)

type (
	// S3Request is a request of an S3 client that a gateway has forwarded.
	S3Request = s3call.Request
	// S3Reply is the server's response to it.
	S3Reply = s3call.Reply
)

// Forward has the leader send a request to the S3 server of its path. A request that changes
// something is sent at most once; after an error it may have had its effect, unless that is
// ErrUnsupported. That is the error for other under-stores.
func (c *Client) Forward(ctx context.Context, r S3Request) (S3Reply, error) {
	spec, repeat := r.Op.Spec(), leader.Always
	if spec.Writes {
		repeat = leader.IfRefused
	}
	if spec.Changes {
		defer c.entries.invalidate(gopath.Clean(r.Path))
	}
	request := wire.FromS3Request(r)
	request.Subscriber = c.invalidations.subscriber
	var reply *api.S3Reply
	err := c.masters.Retry(ctx, repeat, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		ctx, cancel := context.WithTimeout(ctx, subtreeTimeout) // a copy takes as long as its object is large
		defer cancel()
		reply, err = api.NewWriteServiceClient(cc).Forward(ctx, request)
		return err
	})
	return wire.ToS3Reply(reply), errs.WrapOnce(err, string(r.Op), r.Path)
}

// CloseAsPart sends what was written as a part of a multipart upload that Forward has begun at
// the writer's path, and ends the writer. The file stays as it is. The writer must have been
// opened with Pieces.
func (w *Writer) CloseAsPart(part S3Request) (S3Reply, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil || !w.o.Pieces {
		return S3Reply{}, w.end(errs.E(errs.Invalid, "", "", errors.New("a part needs a writer that was opened with Pieces")))
	}
	last, err := w.lastBytes(true)
	if err != nil {
		return S3Reply{}, w.end(err)
	}
	d, r := w.request(api.DraftOp_DRAFT_OP_COMMIT_PART)
	r.Commit = &api.DraftCommit{Part: wire.FromS3Request(part)}
	reply, err := d.ask(w.life, r, last.data)
	if err != nil {
		return S3Reply{}, w.end(err)
	}
	w.endDraft()
	_ = w.end(errWriterClosed) // it is for later calls
	return wire.ToS3Reply(reply.GetPart()), nil
}

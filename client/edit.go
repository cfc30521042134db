package client

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/rpcerr"
)

// maxResumes bounds how often a change is taken up again after an attempt that outlasted
// Config.RetryFor, as the copy of a large object may.
const maxResumes = 3

// edit has the leader make a change at p, and returns the entry of the result, if any.
func (c *Client) edit(ctx context.Context, op, p string, r *api.EditRequest) (e *Entry, err error) {
	if p, err = clean(op, p); err != nil {
		return nil, err
	}
	r.Id, r.Path, r.Subscriber = rand.Text(), []byte(p), c.invalidations.subscriber
	for range maxResumes {
		var long bool
		err = c.masters.Retry(ctx, leader.Always, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			began := time.Now()
			e, err = c.editAt(ctx, cc, r)
			long = r.GetFound() != nil && time.Since(began) > c.cfg.RetryFor.Std()
			return err
		})
		if _, outside := errors.AsType[*rpcerr.Outside](err); outside || !long || errs.KindOf(err) != errs.Unavailable {
			break
		}
	}
	// A refusal, too, may show that what this client believes is old.
	switch r.GetOp() {
	case api.EditOp_EDIT_OP_RENAME:
		c.entries.invalidateTrees(p, string(r.GetTo()))
	case api.EditOp_EDIT_OP_REMOVE:
		c.entries.invalidateTrees(p)
	default:
		c.entries.invalidate(p)
	}
	return e, errs.WrapOnce(err, op, p)
}

// editAt is one attempt. It leaves in r what the next one must tell the leader.
func (c *Client) editAt(ctx context.Context, cc *grpc.ClientConn, r *api.EditRequest) (*Entry, error) {
	if r.GetOp() != api.EditOp_EDIT_OP_RENAME { // which takes as long as the under-store copies
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.lookTimeout())
		defer cancel()
	}
	stream, err := api.NewWriteServiceClient(cc).Edit(ctx)
	if err != nil {
		return nil, err
	}
	r.SeenIndex = c.masters.SeenIndex()
	for next := proto.CloneOf(r); ; next = new(api.EditRequest) {
		asked := time.Now()
		if err := stream.Send(next); err != nil && !errors.Is(err, io.EOF) { // for which Recv has the reason
			return nil, err
		}
		reply, err := stream.Recv()
		switch {
		case err != nil:
			return nil, err
		case reply.GetFound() != nil:
			r.Found = reply.GetFound()
		case r.GetOp() == api.EditOp_EDIT_OP_REMOVE:
			return nil, nil
		default:
			return entryOf(reply.GetEntry(), reply.GetValidMs(), asked)
		}
	}
}

package client

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

// EncodeProgress counts the bytes of the files at and below a path, by how they are kept.
type EncodeProgress struct {
	EncodedBytes int64 `json:"encoded_bytes"`
	PendingBytes int64 `json:"pending_bytes"` // still to be encoded
	// WritingBytes share a segment with a file that is open. They are encoded when that is closed.
	WritingBytes int64 `json:"writing_bytes"`
	// UnreadableBytes have no good copy on a worker that is up. They are encoded when they have one.
	UnreadableBytes int64 `json:"unreadable_bytes"`
	// OtherBytes stay in replicas: they were written after the call began, or a few bytes at a time.
	OtherBytes int64 `json:"other_bytes"`
}

// Encode has the native files at and below a path erasure-coded, whatever their age, and returns
// when none is pending. It calls progress, which may be nil, now and then. Only ctx bounds the
// wait; the encoding goes on without the caller. It is for administrators.
func (c *Client) Encode(ctx context.Context, p string, progress func(EncodeProgress)) (last EncodeProgress, _ error) {
	const op = "encode"
	p, err := clean(op, p)
	for done := false; err == nil && !done; {
		var stream api.FsckService_EncodeClient
		var r *api.EncodeReply
		err = c.masters.Retry(ctx, leader.Always, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			if stream, err = api.NewFsckServiceClient(cc).Encode(ctx, &api.EncodeRequest{Path: []byte(p)}); err == nil {
				r, err = stream.Recv()
			}
			if err != nil {
				return err
			}
			for ; err == nil; r, err = stream.Recv() {
				last = EncodeProgress{r.GetEncodedBytes(), r.GetPendingBytes(), r.GetWritingBytes(), r.GetUnreadableBytes(), r.GetOtherBytes()}
				if done = r.GetDone(); done {
					return nil
				} else if progress != nil {
					progress(last)
				}
			}
			if ctx.Err() == nil && (errors.Is(err, errs.NotLeader) || errors.Is(err, errs.Unavailable)) {
				return nil // the next leader is waited for as long as the first one was
			}
			return err
		})
	}
	return last, errs.WrapOnce(err, op, p)
}

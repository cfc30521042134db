package writes

import (
	"cmp"
	"context"
	"errors"
	"io"

	"millrace/api/wire"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
)

// commitPart sends the draft as a part of a multipart upload that an S3 client has begun through a
// gateway. No file changes by it, so that the leader is not told and nothing is cached.
func (d *draft) commitPart(ctx context.Context, r request, data []byte) outcome {
	part := ufs.Forwarded{Request: wire.ToS3Request(r.GetCommit().GetPart())}
	part.Op, part.Path = s3call.UploadPart, r.to.Path
	c, err := d.content(r, data)
	if err != nil {
		return outcome{err: err}
	}
	part.Part = io.NewSectionReader(d.body(ctx, r, c, block.Extent{Length: c.size}), 0, c.size)
	defer d.watchCommit()()
	var reply s3call.Reply
	err = d.s.withStore(ctx, r.to.Mount.GetId(), func(s store) error {
		if s.server == nil {
			return errs.E(errs.Unsupported, "", "", errors.New("this under-store has no multipart uploads"))
		}
		return d.retry(ctx, r, func() error {
			return d.inTurn(ctx, s, c.size, sender.WholeFile, func() (err error) {
				reply, err = s.server.Forward(ctx, part)
				return err
			})
		})
	})
	if err != nil {
		return outcome{err: cmp.Or(context.Cause(ctx), err)}
	}
	reply.Body = nil
	return outcome{part: wire.FromS3Reply(reply)}
}

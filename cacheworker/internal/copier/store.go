package copier

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// cleanupTimeout is how long a copy that has failed may take to remove what it has begun.
const cleanupTimeout = 5 * time.Second

func (s *Service) withWriter(ctx context.Context, mount uint64, use func(ufs.Writer, ufs.Store) error) error {
	store, release, err := s.cfg.Store(ctx, mount)
	if err != nil {
		return err
	}
	defer release()
	w, ok := ufs.As[ufs.Writer](store)
	if !ok {
		return errs.Errorf(errs.ReadOnly, "this kind of under-store cannot be written")
	}
	return use(w, store)
}

// writeToStore returns a ticket of the version that it has made.
func (f *file) writeToStore(ctx context.Context, d ufs.Draft, over string, parts *parts) (*block.Ticket, error) {
	var info ufs.Info
	err := f.s.withWriter(ctx, f.to.GetId(), func(w ufs.Writer, store ufs.Store) (err error) {
		if uploader, ok := ufs.As[ufs.Uploader](store); ok && parts.count > 1 {
			info, err = upload(ctx, uploader, d, over, parts)
			return err
		}
		b := &body{parts: parts}
		if b.held, err = parts.next(); err != nil {
			return err
		}
		if info, err = w.Put(ctx, d, over, b, f.size); b.held != nil {
			parts.sent(b.held)
		}
		return cmp.Or(b.err, err)
	})
	if errors.Is(err, ufs.ErrUploadLost) {
		err = errs.Errorf(errs.Unavailable, "%s", err.Error())
	}
	t := &block.Ticket{MountID: f.to.GetId(), Path: d.Path, Tag: info.Tag, Length: f.size, BlockSize: f.to.GetBlockSize()}
	t.FileID = t.Derive()
	return t, err
}

func upload(ctx context.Context, store ufs.Uploader, d ufs.Draft, over string, parts *parts) (info ufs.Info, _ error) {
	u, err := store.Begin(ctx, d)
	if err != nil {
		return info, err
	}
	receipts := make([]string, parts.count)
	g, failed := errgroup.WithContext(ctx) // no part is cut off for another: it could arrive after the abort
	for i := 0; i < parts.count && failed.Err() == nil; i++ {
		var p *part
		if p, err = parts.next(); err != nil {
			break
		}
		g.Go(func() (err error) {
			defer parts.sent(p)
			receipts[i], err = store.PutPart(ctx, u, i+1, bytes.NewReader(p.data), int64(len(p.data)))
			return err
		})
	}
	if err = cmp.Or(err, g.Wait(), ctx.Err()); err == nil {
		info, err = store.Complete(ctx, u, over, receipts, parts.f.size)
	}
	if err != nil {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_ = store.Abort(cleanup, u) // the leader's sweep finds what is left
	}
	return info, err
}

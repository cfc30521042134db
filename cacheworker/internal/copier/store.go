package copier

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"

	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/ufs"
)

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
		switch uploader, takesParts := ufs.As[ufs.Uploader](store); {
		case !takesParts:
			info, err = putStream(ctx, w, d, over, parts)
		case parts.count == 1:
			info, err = putObject(ctx, w, d, over, parts)
		default:
			info, err = f.upload(ctx, uploader, d, over, parts)
		}
		return err
	})
	if errors.Is(err, ufs.ErrUploadLost) {
		err = errs.Errorf(errs.Unavailable, "%s", err.Error())
	}
	t := &block.Ticket{MountID: f.to.GetId(), Path: d.Path, Tag: info.Tag, Length: f.size, BlockSize: f.to.GetBlockSize()}
	t.FileID = t.Derive()
	return t, err
}

func putStream(ctx context.Context, w ufs.Writer, d ufs.Draft, over string, parts *parts) (info ufs.Info, err error) {
	b := &body{parts: parts}
	if b.held, err = parts.next(); err != nil {
		return info, err
	}
	if info, err = w.Put(ctx, d, over, b, parts.f.size); b.held != nil {
		parts.sent(b.held)
	}
	return info, cmp.Or(b.err, err)
}

// putObject sends a file of one part. If the source has an MD5, it is the server that compares it,
// which computes one anyway.
func putObject(ctx context.Context, w ufs.Writer, d ufs.Draft, over string, parts *parts) (ufs.Info, error) {
	source := parts.want
	if _, opaque := parts.f.s.opaque.Load(parts.f.from.GetId()); source != nil && source.name == etagName && !opaque {
		d.MD5, parts.want = source.want, nil
	}
	p, err := parts.next()
	if err != nil {
		return ufs.Info{}, err
	}
	defer parts.sent(p)
	if parts.md5s = d.MD5; d.MD5 == nil {
		parts.md5s = md5Of(p.data)
	}
	info, err := w.Put(ctx, d, over, bytes.NewReader(p.data), int64(len(p.data)))
	if d.MD5 != nil && info.Tag != parts.etag() { // it has refused the bytes, or may not have compared them
		parts.f.written = err == nil
		err = cmp.Or(source.add(p, p.crc, true), err) // if the label overrules the ETag, the next attempt sends none
	}
	return info, err
}

func (f *file) upload(ctx context.Context, store ufs.Uploader, d ufs.Draft, over string, parts *parts) (ufs.Info, error) {
	ctx, transfer := f.s.cfg.Sender.NewTransfer(ctx)
	defer transfer.Cancel(nil)
	defer transfer.Watch()()
	return transfer.Upload(ctx, sender.File{
		Mount: f.to.GetId(), Store: store, Draft: d, Over: over, Size: f.size, Layout: f.layout(),
		Part: func(block.Extent) (sender.Part, error) {
			p, err := parts.next()
			return sender.Part{
				Open: func() (io.ReaderAt, func()) { return bytes.NewReader(p.data), func() {} },
				Done: func() { parts.sent(p) },
			}, err
		},
	})
}

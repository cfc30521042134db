package upload

import (
	"context"
	"errors"
	"io"

	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
)

var errSourceGone = errs.Errorf(errs.Stale, "the object that had the file's bytes is gone")

// body is a range of the file for one request.
type body struct {
	sender.Paged

	a      *attempt
	stream io.ReadCloser // may be nil
	next   int64         // the offset in the range at which stream is
}

func (a *attempt) newBody(ctx context.Context, e block.Extent) *body {
	b := &body{a: a}
	b.Size, b.Fill = e.Length, func(page []byte, off int64) error {
		if b.stream == nil || off != b.next {
			b.closeStream()
			b.stream = a.s.cfg.Tree.Open(ctx, a.r.GetVersion(), a.known(), block.Extent{Offset: e.Offset + off, Length: e.Length - off})
		}
		b.next = off + int64(len(page))
		if _, err := io.ReadFull(b.stream, page); err != nil {
			b.closeStream()
			return b.failed(err)
		}
		return nil
	}
	return b
}

// failed notes why the attempt fails, which the store may not pass on as it is.
func (b *body) failed(err error) error {
	err = readFailure(err, b.a.sourceOnly())
	b.a.unreadable.CompareAndSwap(nil, &err)
	return err
}

// readFailure is a refusal only for an object that may not be read, or is archived.
func readFailure(err error, ofObject bool) error {
	switch kind := errs.KindOf(err); {
	case ofObject && kind == errs.Stale:
		return errSourceGone
	case ofObject && (kind == errs.Permission || errors.Is(kind, errs.Unsupported)):
		return err
	default:
		return errs.Errorf(errs.Unavailable, "read the file's bytes: %s", err.Error())
	}
}

func (b *body) closeStream() {
	if b.stream != nil {
		_ = b.stream.Close() // it was only read
		b.stream = nil
	}
}

// close follows the request.
func (b *body) close() {
	b.closeStream()
	b.Release()
}

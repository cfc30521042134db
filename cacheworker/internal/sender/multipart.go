package sender

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// abortTimeout is how long a failed upload may take to remove its parts.
const abortTimeout = 5 * time.Second

// File is a file that does not change, and where it is to go.
type File struct {
	Mount uint64
	Store ufs.Uploader
	Draft ufs.Draft
	Over  string // the version to replace

	Size   int64 // above zero
	Layout Layout
	// Part is called for each part in order, and may take any time.
	Part func(e block.Extent) (Part, error)
}

// Part has the bytes of one part.
type Part struct {
	// Open is called for each request, and release after it. A failed read fails the file.
	Open func() (body io.ReaderAt, release func())
	// Done is called when the bytes are not needed any more. It may be nil.
	Done func()
}

// Upload stores a file by a multipart upload, which it aborts if that fails. The file may have been
// stored all the same only if the error is ufs.ErrUnconfirmed.
func (t *Transfer) Upload(ctx context.Context, f File) (info ufs.Info, err error) {
	draining, cancel := Draining(ctx)
	defer cancel()
	t.Advance()
	u := &upload{File: f, t: t}
	if u.begun, err = f.Store.Begin(draining, f.Draft); err != nil { // nothing is lost yet, so the caller retries
		return info, cmp.Or(context.Cause(ctx), err)
	}
	receipts, err := u.sendParts(ctx, draining)
	if err = cmp.Or(context.Cause(ctx), err); err == nil {
		info, err = u.complete(ctx, receipts)
	}
	if err != nil {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = f.Store.Abort(cleanup, u.begun) // the leader's sweep finds what is left
	}
	return info, err
}

// upload is one call of Upload.
type upload struct {
	File

	t     *Transfer
	begun ufs.Upload
}

func (u *upload) sendParts(ctx, draining context.Context) ([]string, error) {
	receipts := make([]string, u.Layout.Count(u.Size))
	return receipts, u.t.s.Run(ctx, u.Mount, func(yield func(Task) bool) {
		for number, e := range u.Layout.Parts(u.Size) {
			resume := u.t.Pause()
			p, err := u.Part(e)
			if resume(); err != nil {
				yield(func(context.Context) error { return err })
				return
			}
			if !yield(func(failed context.Context) (err error) {
				receipts[number-1], err = u.sendPart(failed, draining, number, p, e.Length)
				return err
			}) {
				return
			}
		}
	})
}

func (u *upload) sendPart(ctx, draining context.Context, number int, p Part, size int64) (receipt string, err error) {
	if p.Done != nil {
		defer p.Done()
	}
	var unreadable atomic.Bool
	send := func() (err error) {
		source, release := p.Open()
		defer release()
		body := readerFunc(func(b []byte, off int64) (int, error) {
			n, err := source.ReadAt(b, off)
			unreadable.CompareAndSwap(false, err != nil && !errors.Is(err, io.EOF))
			return n, err
		})
		receipt, err = u.Store.PutPart(draining, u.begun, number, u.t.Body(ctx, body, size), size)
		return err
	}
	transient := func(err error) bool { return Transient(err) && !unreadable.Load() }
	err = u.t.Retry(ctx, transient, func() error { return u.t.InTurn(ctx, u.Mount, size, PartOfFile, send) })
	return receipt, err
}

func (u *upload) complete(ctx context.Context, receipts []string) (info ufs.Info, _ error) {
	unconfirmed := false
	err := u.t.Retry(ctx, Transient, func() (err error) {
		u.t.Finishing(u.Size)
		info, err = u.Store.Complete(ctx, u.begun, u.Over, receipts, u.Size)
		if unconfirmed && errors.Is(err, errs.Stale) {
			return ufs.ErrOvertaken
		}
		unconfirmed = unconfirmed || Unconfirmed(ctx, err)
		return err
	})
	if err == nil {
		return info, nil
	}
	if err = cmp.Or(context.Cause(ctx), err); unconfirmed && !errors.Is(err, ufs.ErrUnconfirmed) {
		err = fmt.Errorf("%w; %w", err, ufs.ErrUnconfirmed)
	}
	return info, err
}

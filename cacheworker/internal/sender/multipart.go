package sender

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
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
	// From is an object that has the bytes at the same offset, for a server that copies parts. It may be nil.
	From *ufs.Object
}

// Upload stores a file by a multipart upload, which it aborts if that fails. The file may have been
// stored all the same only if the error is ufs.ErrUnconfirmed.
func (t *Transfer) Upload(ctx context.Context, f File) (info ufs.Info, err error) {
	u, err := t.Begin(ctx, f)
	if err != nil { // nothing is lost yet, so the caller retries
		return info, err
	}
	if info, err = u.Finish(ctx); err != nil {
		u.Abort(ctx)
	}
	return info, err
}

// Multipart is an upload that has begun. Its file may still change between calls, outside of the parts
// that were sent. It is not safe for concurrent use.
type Multipart struct {
	File

	t        *Transfer
	begun    ufs.Upload
	receipts []string
}

// Begin starts an upload, which Finish or Abort must end.
func (t *Transfer) Begin(ctx context.Context, f File) (*Multipart, error) {
	draining, cancel := Draining(ctx)
	defer cancel()
	t.Advance()
	begun, err := f.Store.Begin(draining, f.Draft)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	} else if begun.EqualParts {
		f.Layout = cmp.Or(f.Layout, SmallPart)
	}
	return &Multipart{File: f, t: t, begun: begun}, nil
}

// Finish sends the parts that are missing, and makes the file of them.
func (u *Multipart) Finish(ctx context.Context) (ufs.Info, error) {
	err := u.Send(ctx, u.Layout.Parts(u.Size))
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return ufs.Info{}, err
	}
	return u.complete(ctx, u.receipts[:u.Layout.Count(u.Size)])
}

// Abort removes the parts, also after the end of ctx.
func (u *Multipart) Abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	_ = u.Store.Abort(ctx, u.begun) // the leader's sweep finds what is left
}

// Has reports whether a part was sent.
func (u *Multipart) Has(number int) bool {
	return number <= len(u.receipts) && u.receipts[number-1] != ""
}

// Send sends those of some parts that are missing.
func (u *Multipart) Send(ctx context.Context, parts iter.Seq2[int, block.Extent]) error {
	if !u.Layout.Holds(u.Size) {
		return errs.Errorf(errs.NoSpace, "the server takes only %d parts of %d bytes", MaxParts, u.Layout)
	}
	draining, cancel := Draining(ctx)
	defer cancel()
	u.receipts = append(u.receipts, make([]string, max(u.Layout.Count(u.Size)-len(u.receipts), 0))...)
	return u.t.s.Run(ctx, u.Mount, func(yield func(Task) bool) {
		for number, e := range parts {
			if u.Has(number) {
				continue
			}
			resume := u.t.Pause()
			p, err := u.Part(e)
			if resume(); err != nil {
				yield(func(context.Context) error { return err })
				return
			}
			if !yield(func(failed context.Context) (err error) {
				u.receipts[number-1], err = u.sendPart(failed, draining, number, p, e)
				return err
			}) {
				return
			}
		}
	})
}

func (u *Multipart) sendPart(ctx, draining context.Context, number int, p Part, e block.Extent) (receipt string, err error) {
	if p.Done != nil {
		defer p.Done()
	}
	var unreadable atomic.Bool
	size := e.Length
	send := func() (err error) {
		if p.From != nil {
			u.t.Finishing(size)
			if receipt, err = u.Store.CopyPart(draining, u.begun, number, *p.From, e); err == nil || Transient(err) {
				return err
			}
		}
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

func (u *Multipart) complete(ctx context.Context, receipts []string) (info ufs.Info, _ error) {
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

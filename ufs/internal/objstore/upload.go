package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// The bounds of uploads, which are S3's.
const (
	MaxParts    = 10000
	MaxPartSize = 5 << 30 // also the most that one PUT or copy takes
)

// How the store itself divides what is too large for one request.
const (
	ownPartSize    = 512 << 20
	partsAtOnce    = 4
	uploadAttempts = 3
	lastingFrom    = 16 << 20 // see Bucket.Begin
)

// CleanupTimeout bounds the removal of what a call leaves behind, also when it is canceled.
const CleanupTimeout = 5 * time.Second

var _ ufs.Uploader = (*Store)(nil)

// Begin implements ufs.Uploader.
func (s *Store) Begin(ctx context.Context, d ufs.Draft) (ufs.Upload, error) {
	u, err := s.beginDraft(ctx, d)
	return u, errs.Wrap(err, "begin the upload of", s.cfg.Name(d.Path))
}

func (s *Store) beginDraft(ctx context.Context, d ufs.Draft) (ufs.Upload, error) {
	if _, err := s.checkDraft(d, 1); err != nil {
		return ufs.Upload{}, err
	}
	if s.cfg.LateProperties {
		return s.begin(ctx, d, nil, true)
	}
	headers, err := s.propertiesOver(ctx, d, Uploads)
	if err != nil {
		return ufs.Upload{}, err
	}
	return s.begin(ctx, d, headers, true)
}

func (s *Store) begin(ctx context.Context, d ufs.Draft, headers http.Header, lasting bool) (ufs.Upload, error) {
	can, err := s.bucket.Abilities(ctx, Uploads)
	if err := cmp.Or(err, can.takes(d.Path)); err != nil {
		return ufs.Upload{}, err
	}
	id, err := s.bucket.Begin(ctx, s.cfg.Key(d.Path), headers, lasting)
	return ufs.Upload{Draft: d, ID: id, EqualParts: s.cfg.EqualParts}, err
}

func (s *Store) upload(u ufs.Upload) Upload { return Upload{Key: s.cfg.Key(u.Draft.Path), ID: u.ID} }

// checkPart reports why an upload cannot have such a part.
func (s *Store) checkPart(u ufs.Upload, number int, size int64) error {
	if err := ufs.CheckChange(s.cfg.Writable, u.Draft.Path); err != nil {
		return err
	}
	// Without an ID, some servers take the request for one about the object itself.
	if u.ID == "" || number < 1 || number > MaxParts || size < 0 || size > MaxPartSize {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("upload %q cannot have a part %d of %d bytes", u.ID, number, size))
	}
	return nil
}

// PutPart implements ufs.Uploader.
func (s *Store) PutPart(ctx context.Context, u ufs.Upload, number int, body io.ReaderAt, size int64) (string, error) {
	receipt, err := s.putPart(ctx, u, number, body, size)
	return receipt, errs.Wrap(err, "upload a part of", s.cfg.Name(u.Draft.Path))
}

func (s *Store) putPart(ctx context.Context, u ufs.Upload, number int, body io.ReaderAt, size int64) (string, error) {
	if err := s.checkPart(u, number, size); err != nil {
		return "", err
	}
	return s.bucket.PutPart(ctx, s.upload(u), number, io.NewSectionReader(body, 0, size))
}

// CopyPart implements ufs.Uploader.
func (s *Store) CopyPart(ctx context.Context, u ufs.Upload, number int, from ufs.Object, e block.Extent) (string, error) {
	receipt, err := s.copyPart(ctx, u, number, from, e)
	return receipt, errs.Wrap(err, "copy a part of", s.cfg.Name(from.Path))
}

func (s *Store) copyPart(ctx context.Context, u ufs.Upload, number int, from ufs.Object, e block.Extent) (receipt string, err error) {
	if err := s.checkPart(u, number, e.Length); err != nil {
		return "", err
	}
	if !ufs.ValidPath(from.Path) || from.Path == "" || from.Tag == "" || e.IsEmpty() || e.Offset < 0 || e.End() > from.Length {
		return "", errs.E(errs.Invalid, "", "", fmt.Errorf("extent %v of %d bytes, tag %q", e, from.Length, from.Tag))
	}
	can, err := s.bucket.Abilities(ctx, Uploads)
	if err != nil {
		return "", err
	}
	if can.NoPartCopy {
		return "", errs.E(errs.Unsupported, "", "", errors.New("the server does not copy parts"))
	}
	err = s.cfg.Repeat(ctx, func() (err error) {
		receipt, err = s.bucket.CopyPart(ctx, s.upload(u), number, Object{Key: s.cfg.Key(from.Path), Size: from.Length}, e, can.Source.Condition(from.Tag))
		return err
	}, nil)
	switch {
	case err == nil: // nobody sees a part yet, so that a check afterwards leaves no race
		_, err = s.require(ctx, can.Source, from.Path, from.Tag)
	case errors.Is(err, errs.Invalid): // the range may lie outside of another version
		if _, changed := s.require(ctx, Ignored, from.Path, from.Tag); changed != nil {
			err = changed
		}
	}
	return receipt, goneIsStale(err)
}

// Complete implements ufs.Uploader. It may be repeated after it succeeded.
func (s *Store) Complete(ctx context.Context, u ufs.Upload, over string, receipts []string, size int64) (info ufs.Info, err error) {
	var headers http.Header
	switch err = s.checkPart(u, len(receipts), 0); {
	case err != nil || !s.cfg.LateProperties:
	case over == ufs.Absent:
		headers, err = s.properties(u.Draft, nil)
	default:
		headers, err = s.propertiesOver(ctx, u.Draft, Uploads)
	}
	if err == nil {
		info, err = s.complete(ctx, u, over, receipts, size, headers)
	}
	return info, errs.Wrap(err, "complete the upload of", s.cfg.Name(u.Draft.Path))
}

func (s *Store) complete(ctx context.Context, u ufs.Upload, over string, receipts []string, size int64, headers http.Header) (ufs.Info, error) {
	can, err := s.bucket.Abilities(ctx, Uploads)
	if err != nil {
		return ufs.Info{}, err
	}
	info, err := s.commit(ctx, u.Draft, over, size, headers, can, func(c Condition) (Written, error) {
		return s.bucket.Complete(ctx, s.upload(u), receipts, size, headers, c)
	})
	if errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, errs.Stale) {
		if found, ours, _ := s.madeBy(ctx, u.Draft, size); ours && found.Tag != over {
			info, err = found, nil
		}
	}
	if err == nil && s.cfg.PartsStay {
		_ = s.bucket.Abort(ctx, s.upload(u)) // Sweep finds what is left
	}
	return info, err
}

// Abort implements ufs.Uploader.
func (s *Store) Abort(ctx context.Context, u ufs.Upload) error {
	err := s.checkPart(u, 1, 0)
	if err == nil {
		err = s.bucket.Abort(ctx, s.upload(u))
	}
	return errs.Wrap(err, "abort the upload of", s.cfg.Name(u.Draft.Path))
}

// discard aborts an upload of the store's own, also when ctx has ended.
func (s *Store) discard(ctx context.Context, u ufs.Upload) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanupTimeout)
	defer cancel()
	_ = s.bucket.Abort(ctx, s.upload(u)) // Sweep finds what is left
}

// inParts makes the object of d by an upload whose parts come from part.
func (s *Store) inParts(ctx context.Context, d ufs.Draft, over string, headers http.Header, size int64, part parts) (ufs.Info, error) {
	for n := 1; ; n++ {
		info, err := s.oneUpload(ctx, d, over, headers, size, part)
		if !errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, ufs.ErrUnconfirmed) || n == uploadAttempts {
			return info, err
		}
	}
}

// parts are those of an upload of the store's own.
type parts struct {
	size int64 // unless they would be too many
	// send makes the bytes e of a file a part, and returns the receipt.
	send func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error)
}

func (s *Store) oneUpload(ctx context.Context, d ufs.Draft, over string, headers http.Header, size int64, part parts) (info ufs.Info, err error) {
	u, err := s.begin(ctx, d, headers, size >= lastingFrom)
	if err != nil {
		return ufs.Info{}, err
	}
	step := max(min(part.size, s.cfg.WholeLimit), (size+MaxParts-1)/MaxParts)
	receipts := make([]string, (size+step-1)/step)
	group, failed := errgroup.WithContext(ctx) // no part is cut off for another: it could arrive after the abort
	group.SetLimit(partsAtOnce)
	for i := 0; i < len(receipts) && failed.Err() == nil; i++ {
		group.Go(func() (err error) {
			offset := int64(i) * step
			receipts[i], err = part.send(ctx, u, i+1, block.Extent{Offset: offset, Length: min(step, size-offset)})
			return err
		})
	}
	if err = cmp.Or(group.Wait(), ctx.Err()); err == nil {
		info, err = s.complete(ctx, u, over, receipts, size, headers)
	}
	if err != nil {
		s.discard(ctx, u)
	}
	return info, err
}

package s3fs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// S3's bounds of uploads.
const (
	maxParts    = 10000
	maxPartSize = 5 << 30 // also the most that one PUT or copy takes
)

// How the store itself divides what is too large for one request.
const (
	ownPartSize    = 512 << 20
	partsAtOnce    = 4
	uploadAttempts = 3
)

// cleanupTimeout bounds the removal of what a call leaves behind, also when it is canceled.
const cleanupTimeout = 5 * time.Second

var _ ufs.Uploader = (*Store)(nil)

// Begin implements ufs.Uploader.
func (s *Store) Begin(ctx context.Context, d ufs.Draft) (ufs.Upload, error) {
	u, err := s.beginDraft(ctx, d)
	return u, errs.Wrap(err, "begin the upload of", s.name(d.Path))
}

func (s *Store) beginDraft(ctx context.Context, d ufs.Draft) (ufs.Upload, error) {
	if _, err := s.checkDraft(d, 1); err != nil {
		return ufs.Upload{}, err
	}
	can, err := s.uploads.get(ctx)
	if err != nil {
		return ufs.Upload{}, err
	}
	headers, err := s.propertiesOver(ctx, d, can)
	if err != nil {
		return ufs.Upload{}, err
	}
	return s.beginMarked(ctx, d, headers)
}

// begin starts an upload. One whose answer was lost stays behind, without parts.
func (s *Store) begin(ctx context.Context, d ufs.Draft, headers http.Header) (ufs.Upload, error) {
	u := ufs.Upload{Draft: d, EqualParts: wantsEqualParts(s.endpoint)}
	err := s.repeat(ctx, func() error {
		in := &s3.CreateMultipartUploadInput{Bucket: &s.bucket, Key: aws.String(s.key(d.Path)), RequestPayer: s.payer}
		out, err := s.client.CreateMultipartUpload(ctx, in, single(nil, headers, s.encryption("X-Amz")))
		if err == nil {
			u.ID, err = result(out.UploadId)
		}
		return err
	}, nil)
	return u, err
}

// checkPart reports why an upload cannot have such a part.
func (s *Store) checkPart(u ufs.Upload, number int, size int64) error {
	if err := ufs.CheckChange(s.writable, u.Draft.Path); err != nil {
		return err
	}
	// Without an ID, some servers take the request for one about the object itself.
	if u.ID == "" || number < 1 || number > maxParts || size < 0 || size > maxPartSize {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("upload %q cannot have a part %d of %d bytes", u.ID, number, size))
	}
	return nil
}

// PutPart implements ufs.Uploader.
func (s *Store) PutPart(ctx context.Context, u ufs.Upload, number int, body io.ReaderAt, size int64) (string, error) {
	receipt, err := s.putPart(ctx, u, number, body, size)
	return receipt, errs.Wrap(err, "upload a part of", s.name(u.Draft.Path))
}

func (s *Store) putPart(ctx context.Context, u ufs.Upload, number int, body io.ReaderAt, size int64) (string, error) {
	if err := s.checkPart(u, number, size); err != nil {
		return "", err
	}
	can, err := s.uploads.get(ctx)
	if err != nil {
		return "", err
	}
	return s.sendPart(ctx, u, number, content{body, size, can.checksum})
}

func (s *Store) sendPart(ctx context.Context, u ufs.Upload, number int, c content) (receipt string, err error) {
	err = s.repeat(ctx, func() (err error) {
		receipt, err = s.uploadPart(ctx, u, number, c)
		return err
	}, nil)
	return receipt, err
}

// CopyPart implements ufs.Uploader.
func (s *Store) CopyPart(ctx context.Context, u ufs.Upload, number int, from ufs.Object, e block.Extent) (string, error) {
	receipt, err := s.copyPart(ctx, u, number, from, e)
	return receipt, errs.Wrap(err, "copy a part of", s.name(from.Path))
}

func (s *Store) copyPart(ctx context.Context, u ufs.Upload, number int, from ufs.Object, e block.Extent) (receipt string, err error) {
	if err := s.checkPart(u, number, e.Length); err != nil {
		return "", err
	}
	if !ufs.ValidPath(from.Path) || from.Path == "" || from.Tag == "" || e.IsEmpty() || e.Offset < 0 || e.End() > from.Length {
		return "", errs.E(errs.Invalid, "", "", fmt.Errorf("extent %v of %d bytes, tag %q", e, from.Length, from.Tag))
	}
	can, err := s.uploads.get(ctx)
	if err != nil {
		return "", err
	}
	if can.noPartCopy {
		return "", errs.E(errs.Unsupported, "", "", errors.New("the server does not copy parts"))
	}
	err = s.repeat(ctx, func() (err error) {
		receipt, err = s.uploadPartCopy(ctx, u, number, from, e, can.source.condition(sourcePrefix, from.Tag))
		return err
	}, nil)
	switch {
	case err == nil: // nobody sees a part yet, so that a check afterwards leaves no race
		_, err = s.require(ctx, can.source, sourcePrefix, from.Path, from.Tag)
	case errors.Is(err, errs.Invalid): // the range may lie outside of another version
		if _, changed := s.require(ctx, ignored, sourcePrefix, from.Path, from.Tag); changed != nil {
			err = changed
		}
	}
	return receipt, goneIsStale(err)
}

// Complete implements ufs.Uploader. It may be repeated after it succeeded.
func (s *Store) Complete(ctx context.Context, u ufs.Upload, over string, receipts []string, size int64) (ufs.Info, error) {
	info, err := s.complete(ctx, u, over, receipts, size)
	return info, errs.Wrap(err, "complete the upload of", s.name(u.Draft.Path))
}

func (s *Store) complete(ctx context.Context, u ufs.Upload, over string, receipts []string, size int64) (ufs.Info, error) {
	if err := s.checkPart(u, len(receipts), 0); err != nil {
		return ufs.Info{}, err
	}
	can, err := s.uploads.get(ctx)
	if err != nil {
		return ufs.Info{}, err
	}
	info, err := s.commit(ctx, u.Draft, over, size, can, func(conditions http.Header) (written, error) {
		w, err := s.completeUpload(ctx, u, receipts, size, conditions)
		if _, hint := classifyChange(statusOf(err)); hint == hintConflict { // after which Amazon wants a new upload
			err = uploadLost(s.failChange(ctx, err))
		}
		return w, err
	})
	if errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, errs.Stale) {
		if found, ours, _ := s.madeBy(ctx, u.Draft, size); ours && found.Tag != over {
			return found, nil
		}
	}
	return info, err
}

// Abort implements ufs.Uploader.
func (s *Store) Abort(ctx context.Context, u ufs.Upload) error {
	err := s.checkPart(u, 1, 0)
	if err == nil {
		err = s.abort(ctx, s.key(u.Draft.Path), u.ID)
	}
	return errs.Wrap(err, "abort the upload of", s.name(u.Draft.Path))
}

func (s *Store) abort(ctx context.Context, key, id string) error {
	err := s.repeat(ctx, func() error {
		in := &s3.AbortMultipartUploadInput{Bucket: &s.bucket, Key: &key, UploadId: &id, RequestPayer: s.payer}
		_, err := s.client.AbortMultipartUpload(ctx, in, single(nil))
		return err
	}, nil)
	if errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}

// discard aborts an upload of the store's own, also when ctx has ended.
func (s *Store) discard(ctx context.Context, u ufs.Upload) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	_ = s.abort(ctx, s.key(u.Draft.Path), u.ID) // Sweep finds what is left
}

// inParts makes the object of d by an upload whose parts come from part.
func (s *Store) inParts(ctx context.Context, d ufs.Draft, over string, headers http.Header, size int64, part partFunc) (ufs.Info, error) {
	for n := 1; ; n++ {
		info, err := s.oneUpload(ctx, d, over, headers, size, part)
		if !errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, ufs.ErrUnconfirmed) || n == uploadAttempts {
			return info, err
		}
	}
}

// partFunc makes the bytes e of a file a part of an upload, and returns the receipt.
type partFunc func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error)

func (s *Store) oneUpload(ctx context.Context, d ufs.Draft, over string, headers http.Header, size int64, part partFunc) (info ufs.Info, err error) {
	begin := s.begin
	if size >= markFrom {
		begin = s.beginMarked
	}
	u, err := begin(ctx, d, headers)
	if err != nil {
		return ufs.Info{}, err
	}
	step := max(min(ownPartSize, s.wholeLimit), (size+maxParts-1)/maxParts)
	receipts := make([]string, (size+step-1)/step)
	group, failed := errgroup.WithContext(ctx) // no part is cut off for another: it could arrive after the abort
	group.SetLimit(partsAtOnce)
	for i := 0; i < len(receipts) && failed.Err() == nil; i++ {
		group.Go(func() (err error) {
			offset := int64(i) * step
			receipts[i], err = part(ctx, u, i+1, block.Extent{Offset: offset, Length: min(step, size-offset)})
			return err
		})
	}
	if err = cmp.Or(group.Wait(), ctx.Err()); err == nil {
		info, err = s.complete(ctx, u, over, receipts, size)
	}
	if err != nil {
		s.discard(ctx, u)
	}
	return info, err
}

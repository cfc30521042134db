package s3fs

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/errs"
	"millrace/ufs"
)

// S3 does not tell who began an upload, and other programs keep finished data in theirs for
// days. So ours get a mark: a short part with the highest number, which the completion leaves
// out. It costs one request, and nobody else sees it.
const (
	markText = "This upload is Millrace's, and this part is none of its object.\n"
	markSize = int64(len(markText))
	// markFrom is the size from which the store marks an upload of its own, such as a copy.
	markFrom = 16 << 20
)

// beginMarked starts an upload that Sweep can tell from those of others.
func (s *Store) beginMarked(ctx context.Context, d ufs.Draft, headers http.Header) (ufs.Upload, error) {
	can, err := s.uploads.get(ctx)
	if err != nil {
		return ufs.Upload{}, err
	}
	u, err := s.begin(ctx, d, headers)
	if err == nil && can.marks {
		_ = s.mark(ctx, u, can.checksum) // the file is more important; its parts will tell what is wrong
	}
	return u, err
}

func (s *Store) mark(ctx context.Context, u ufs.Upload, checksum checksum) error {
	_, err := s.sendPart(ctx, u, maxParts, content{strings.NewReader(markText), markSize, checksum})
	return err
}

// lastPart returns when an upload got its latest part, and whether it has the mark.
func (s *Store) lastPart(ctx context.Context, u listedUpload) (at time.Time, marked bool, err error) {
	in := &s3.ListPartsInput{Bucket: &s.bucket, Key: &u.key, UploadId: &u.id, RequestPayer: s.payer}
	pages := s3.NewListPartsPaginator(s.client, in, func(o *s3.ListPartsPaginatorOptions) { o.StopOnDuplicateToken = true })
	parts := 0
	for pages.HasMorePages() && parts < maxParts {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return at, false, s.failChange(ctx, err)
		}
		for _, p := range page.Parts {
			parts++
			marked = marked || aws.ToInt32(p.PartNumber) == maxParts && aws.ToInt64(p.Size) == markSize
			if t := aws.ToTime(p.LastModified); t.After(at) {
				at = t
			}
		}
	}
	return at, marked && parts < maxParts, nil // in a full upload it is a part like the others
}

// isAbandoned reports whether an upload that began at a time, which is zero where the server
// does not tell, is one to abort.
func (s *Store) isAbandoned(ctx context.Context, u listedUpload, begun, limit time.Time) (bool, error) {
	if u.id == "" || !strings.HasPrefix(u.key, s.prefix) || !begun.Before(limit) {
		return false, nil
	}
	doomed := s.abortAll || ufs.IsTemp(u.key)
	if doomed && !begun.IsZero() {
		return true, nil
	}
	last, marked, err := s.lastPart(ctx, u)
	if errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, errs.NotFound) {
		return false, nil
	}
	return (doomed || marked) && !last.IsZero() && last.Before(limit), err
}

// Sweep implements ufs.Uploader. Ages are by the server's clock. It also removes the
// objects of probes that were killed.
func (s *Store) Sweep(ctx context.Context) (int, error) {
	const op = "abort old uploads in"
	if err := ufs.CheckChange(s.writable); err != nil || s.abortAfter == 0 {
		return 0, errs.Wrap(err, op, s.uri)
	}
	n, err := s.sweepUploads(ctx)
	if e, ok := errors.AsType[*errs.Error](err); ok && e.Kind == errs.Permission {
		err = e.WithHint(hintSweep)
	}
	return n, errs.Wrap(cmp.Or(err, s.sweepProbes(ctx)), op, s.uri)
}

const hintSweep = "allow s3:ListBucketMultipartUploads, s3:ListMultipartUploadParts and s3:AbortMultipartUpload, or give the bucket a life-cycle rule and set abort_uploads_after=0"

func (s *Store) uploadsInput() *s3.ListMultipartUploadsInput {
	return &s3.ListMultipartUploadsInput{
		Bucket: &s.bucket, Prefix: &s.prefix, MaxUploads: &s.pageSize, EncodingType: types.EncodingTypeUrl, RequestPayer: s.payer,
	}
}

// maxSwept bounds the uploads that one Sweep has in memory. The next one takes the rest.
const maxSwept = 100_000

// sweepUploads goes on behind an upload that it cannot abort. It lists before it aborts,
// since some servers cannot go on with a list behind an upload that is gone.
func (s *Store) sweepUploads(ctx context.Context) (aborted int, failed error) {
	old, failed := s.oldUploads(ctx)
	for _, u := range old {
		err := s.abort(ctx, u.key, u.id)
		if failed = cmp.Or(failed, err); err == nil {
			aborted++
		}
	}
	return aborted, failed
}

type listedUpload struct{ key, id string }

func (s *Store) oldUploads(ctx context.Context) (old []listedUpload, failed error) {
	for in := s.uploadsInput(); len(old) < maxSwept; {
		out, err := s.client.ListMultipartUploads(ctx, in)
		if _, code := statusOf(err); code == "InvalidArgument" && in.UploadIdMarker != nil {
			in.UploadIdMarker = nil // versitygw refuses its own; the next Sweep finds the rest of that key
			continue
		}
		if err != nil {
			return old, s.failChange(ctx, err)
		}
		encoded := out.EncodingType == types.EncodingTypeUrl && vendorOfAnswer(out.ResultMetadata) != seaweedFS // which only says so
		keyOf := func(text *string) string {
			if key, err := url.QueryUnescape(aws.ToString(text)); err == nil && encoded {
				return key
			}
			return aws.ToString(text)
		}
		limit := s.serverTime(out.ResultMetadata).Add(-s.abortAfter)
		for _, u := range out.Uploads {
			listed := listedUpload{keyOf(u.Key), aws.ToString(u.UploadId)}
			abandoned, err := s.isAbandoned(ctx, listed, aws.ToTime(u.Initiated), limit)
			if failed = cmp.Or(failed, err); abandoned {
				old = append(old, listed)
			}
		}
		key, id := keyOf(out.NextKeyMarker), aws.ToString(out.NextUploadIdMarker)
		if !aws.ToBool(out.IsTruncated) || key == aws.ToString(in.KeyMarker) && (in.UploadIdMarker == nil || id == *in.UploadIdMarker) {
			break
		}
		in.KeyMarker, in.UploadIdMarker = &key, &id
	}
	return old, failed
}

func (s *Store) sweepProbes(ctx context.Context) error {
	p, err := s.listNames(ctx, s.listInput(s.key(ufs.TempPrefix), "/", s.pageSize))
	if err != nil {
		return s.failChange(ctx, err)
	}
	for _, o := range p.objects {
		if !strings.HasPrefix(o.key, s.key(ufs.TempPrefix)) || p.now.Sub(o.modified) < s.abortAfter {
			continue
		}
		if err := s.deleteObject(ctx, o.key[len(s.prefix):], nil); err != nil {
			return s.failChange(ctx, err)
		}
	}
	return nil
}

package s3fs

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// S3 does not tell who began an upload, and other programs keep finished data in theirs for
// days. So ours get a mark: a short part with the highest number, which the completion leaves
// out. It costs one request, and nobody else sees it.
const (
	markText = "This upload is Millrace's, and this part is none of its object.\n"
	markSize = int64(len(markText))
)

func (b *bucket) mark(ctx context.Context, u objstore.Upload, checksum checksum) error {
	_, err := b.sendPart(ctx, u, objstore.MaxParts, content{strings.NewReader(markText), markSize, checksum})
	return err
}

// lastPart returns when an upload got its latest part, and whether it has the mark.
func (b *bucket) lastPart(ctx context.Context, u objstore.Upload) (at time.Time, marked bool, err error) {
	in := &s3.ListPartsInput{Bucket: &b.name, Key: &u.Key, UploadId: &u.ID, RequestPayer: b.payer}
	pages := s3.NewListPartsPaginator(b.client, in, func(o *s3.ListPartsPaginatorOptions) { o.StopOnDuplicateToken = true })
	parts := 0
	for pages.HasMorePages() && parts < objstore.MaxParts {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return at, false, b.failChange(ctx, err)
		}
		for _, p := range page.Parts {
			parts++
			marked = marked || aws.ToInt32(p.PartNumber) == objstore.MaxParts && aws.ToInt64(p.Size) == markSize
			if t := aws.ToTime(p.LastModified); t.After(at) {
				at = t
			}
		}
	}
	return at, marked && parts < objstore.MaxParts, nil // in a full upload it is a part like the others
}

// isAbandoned reports whether an upload that began at a time, which is zero where the server
// does not tell, is one to abort.
func (b *bucket) isAbandoned(ctx context.Context, u objstore.Upload, begun, limit time.Time) (bool, error) {
	if u.ID == "" || !strings.HasPrefix(u.Key, b.Prefix) || !begun.Before(limit) {
		return false, nil
	}
	doomed := b.abortAll || ufs.IsTemp(u.Key)
	if doomed && !begun.IsZero() {
		return true, nil
	}
	last, marked, err := b.lastPart(ctx, u)
	if errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, errs.NotFound) {
		return false, nil
	}
	return (doomed || marked) && !last.IsZero() && last.Before(limit), err
}

const hintSweep = "allow s3:ListBucketMultipartUploads, s3:ListMultipartUploadParts and s3:AbortMultipartUpload, or give the bucket a life-cycle rule and set abort_uploads_after=0"

func (b *bucket) uploadsInput() *s3.ListMultipartUploadsInput {
	return &s3.ListMultipartUploadsInput{
		Bucket: &b.name, Prefix: &b.Prefix, MaxUploads: &b.PageSize, EncodingType: types.EncodingTypeUrl, RequestPayer: b.payer,
	}
}

// maxSwept bounds the uploads that one Sweep has in memory. The next one takes the rest.
const maxSwept = 100_000

// Sweep implements objstore.Sweeper. It goes on behind an upload that it cannot abort. It lists before it aborts,
// since some servers cannot go on with a list behind an upload that is gone.
func (b *bucket) Sweep(ctx context.Context) (aborted int, failed error) {
	old, failed := b.oldUploads(ctx)
	for _, u := range old {
		err := b.Abort(ctx, u)
		if failed = cmp.Or(failed, err); err == nil {
			aborted++
		}
	}
	if e, ok := errors.AsType[*errs.Error](failed); ok && e.Kind == errs.Permission {
		failed = e.WithHint(hintSweep)
	}
	return aborted, failed
}

func (b *bucket) oldUploads(ctx context.Context) (old []objstore.Upload, failed error) {
	for in := b.uploadsInput(); len(old) < maxSwept; {
		out, err := b.client.ListMultipartUploads(ctx, in)
		if _, code := statusOf(err); code == "InvalidArgument" && in.UploadIdMarker != nil {
			in.UploadIdMarker = nil // versitygw refuses its own; the next Sweep finds the rest of that key
			continue
		}
		if err != nil {
			return old, b.failChange(ctx, err)
		}
		encoded := out.EncodingType == types.EncodingTypeUrl && vendorOfAnswer(out.ResultMetadata) != seaweedFS // which only says so
		keyOf := func(text *string) string {
			if key, err := url.QueryUnescape(aws.ToString(text)); err == nil && encoded {
				return key
			}
			return aws.ToString(text)
		}
		limit := b.serverTime(out.ResultMetadata).Add(-b.AbortAfter)
		for _, u := range out.Uploads {
			listed := objstore.Upload{Key: keyOf(u.Key), ID: aws.ToString(u.UploadId)}
			abandoned, err := b.isAbandoned(ctx, listed, aws.ToTime(u.Initiated), limit)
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

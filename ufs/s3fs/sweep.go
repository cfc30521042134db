package s3fs

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/errs"
	"millrace/ufs"
)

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

const hintSweep = "allow s3:ListBucketMultipartUploads and s3:AbortMultipartUpload, or give the bucket a life-cycle rule and set abort_uploads_after=0"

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

func (s *Store) oldUploads(ctx context.Context) (old []listedUpload, err error) {
	for in := s.uploadsInput(); len(old) < maxSwept; {
		out, err := s.client.ListMultipartUploads(ctx, in)
		if _, code := statusOf(err); code == "InvalidArgument" && in.UploadIdMarker != nil {
			in.UploadIdMarker = nil // versitygw refuses its own; the next Sweep finds the rest of that key
			continue
		}
		if err != nil {
			return old, s.failChange(ctx, err)
		}
		keyOf := func(text *string) string {
			if key, err := url.QueryUnescape(aws.ToString(text)); err == nil && out.EncodingType == types.EncodingTypeUrl {
				return key
			}
			return aws.ToString(text)
		}
		limit := s.serverTime(out.ResultMetadata).Add(-s.abortAfter)
		for _, u := range out.Uploads {
			key, id, begun := keyOf(u.Key), aws.ToString(u.UploadId), aws.ToTime(u.Initiated)
			if id != "" && !begun.IsZero() && begun.Before(limit) && strings.HasPrefix(key, s.prefix) {
				old = append(old, listedUpload{key, id})
			}
		}
		key, id := keyOf(out.NextKeyMarker), aws.ToString(out.NextUploadIdMarker)
		if !aws.ToBool(out.IsTruncated) || key == aws.ToString(in.KeyMarker) && (in.UploadIdMarker == nil || id == *in.UploadIdMarker) {
			break
		}
		in.KeyMarker, in.UploadIdMarker = &key, &id
	}
	return old, nil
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

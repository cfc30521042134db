package s3fs

import (
	"context"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/ufs/internal/objstore"
)

// Head implements objstore.Bucket.
func (b *bucket) Head(ctx context.Context, key string, opts objstore.HeadOptions) (objstore.Head, error) {
	in := &s3.HeadObjectInput{Bucket: &b.name, Key: &key, VersionId: optional(opts.VersionID), RequestPayer: b.payer}
	if opts.Checksums {
		in.ChecksumMode = types.ChecksumModeEnabled
	}
	in.SSECustomerAlgorithm, in.SSECustomerKey, in.SSECustomerKeyMD5 = b.customerKey.fields()
	out, err := b.head(ctx, in)
	if err != nil {
		if status, _ := statusOf(err); status == http.StatusBadRequest {
			// Temporary keys that ended are one reason, of which a HEAD is not told.
			_, why := b.listPage(ctx, b.listInput(objstore.Query{Prefix: key, Delimited: true, Most: 1}))
			if _, isKeys := refusesKeys(why); isKeys {
				err = why
			}
		}
		return objstore.Head{}, b.fail(ctx, err)
	}
	head := objstore.Head{
		Now: b.serverTime(out.ResultMetadata),
		Key: key, ETag: aws.ToString(out.ETag), Modified: aws.ToTime(out.LastModified), Size: *out.ContentLength, Class: storageClass(out.StorageClass),
	}
	if raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok {
		head.Header = raw.Header
	}
	return head, nil
}

// optional is a text that the SDK leaves out if it is empty.
func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

// serverTime returns the time at which the server answered, by its own clock
// where it says so: LastModified is by that clock too.
func (b *bucket) serverTime(m middleware.Metadata) time.Time {
	if t, ok := awsmiddleware.GetServerTime(m); ok && !t.IsZero() {
		return t
	}
	return b.Now()
}

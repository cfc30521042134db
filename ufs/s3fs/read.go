package s3fs

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/block"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// getChecked asks for e, and returns no answer but to that.
func (b *bucket) getChecked(ctx context.Context, gzip bool, key string, obj ufs.Object, e block.Extent) (objstore.Answer, io.ReadCloser, error) {
	head, content, err := b.get(withEncoding(ctx, gzip), key, obj, e)
	if err != nil {
		return head, nil, b.fail(ctx, err)
	}
	if content, err = b.Accept(head, content, obj, e); err != nil {
		return head, nil, b.fail(ctx, err)
	}
	return head, content, nil
}

// get asks for e: once without the SDK, and then, if that was no success, with
// it, which goes on from there.
func (b *bucket) get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (objstore.Answer, io.ReadCloser, error) {
	in := &s3.GetObjectInput{Bucket: &b.name, Key: &key, Range: aws.String(objstore.ByteRange(e)), RequestPayer: b.payer}
	in.VersionId = optional(obj.VersionID)
	if modified, ok := objstore.TagModified(obj.Tag); ok {
		// A server that keeps fractions of a second has it modified after the
		// whole second that it tells. What the answer says is compared exactly.
		in.IfUnmodifiedSince = aws.Time(modified.Add(time.Second))
	} else {
		in.IfMatch = aws.String(`"` + obj.Tag + `"`)
	}
	in.SSECustomerAlgorithm, in.SSECustomerKey, in.SSECustomerKeyMD5 = b.customerKey.fields()
	var first *outcome
	if g := b.getter; g != nil && !g.off.Load() && in.VersionId == nil {
		var err error
		whole := obj.Metadata != nil && e.Length == obj.Length
		if first, err = g.get(ctx, in, whole, b.Limiter); err != nil {
			return objstore.Answer{}, nil, err
		}
		if first != nil && first.err == nil && first.resp.StatusCode/100 == 2 {
			first.keys.accept()
			return objstore.AnswerOf(first.resp, whole), first.resp.Body, nil
		}
		if first != nil {
			ctx = context.WithValue(ctx, outcomeKey{}, first)
		}
	}
	out, err := b.client.GetObject(ctx, in)
	if cerr := first.close(); err != nil || cerr != nil {
		return objstore.Answer{}, nil, errors.Join(err, cerr)
	}
	if first.refusal() && first.keys == b.keys.current() { // else it was for the keys
		b.getter.off.Store(true)
	}
	head := objstore.Answer{
		ETag: aws.ToString(out.ETag), Modified: aws.ToTime(out.LastModified), ContentRange: aws.ToString(out.ContentRange), Length: -1,
	}
	if raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok {
		head.Status, head.Header = raw.StatusCode, raw.Header
	}
	if out.ContentLength != nil {
		head.Length = *out.ContentLength
	}
	return head, out.Body, nil
}

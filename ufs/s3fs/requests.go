package s3fs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/encoding/httpbinding"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/ufs/internal/objstore"
)

// This file has single attempts of the requests that change a bucket. Their errors are
// those of the SDK.

const copySourceHeader = "X-Amz-Copy-Source"

// encryption returns the headers with the customer's key, each beginning with prefix.
func (b *bucket) encryption(prefix string) http.Header {
	k := b.customerKey.current()
	if k == nil {
		return nil
	}
	prefix += "-Server-Side-Encryption-Customer-"
	return http.Header{prefix + "Algorithm": {customerAlgorithm}, prefix + "Key": {k.key}, prefix + "Key-Md5": {k.md5}}
}

// single has the SDK make a single attempt, with these headers and with p unless it is nil.
func single(p *payload, headers ...http.Header) func(*s3.Options) {
	step := middleware.BuildMiddlewareFunc("MillraceWrite",
		func(ctx context.Context, in middleware.BuildInput, next middleware.BuildHandler) (middleware.BuildOutput, middleware.Metadata, error) {
			req, ok := in.Request.(*smithyhttp.Request)
			if !ok {
				return middleware.BuildOutput{}, middleware.Metadata{}, errs.E(errs.Internal, "", "", errors.New("the SDK made no HTTP request"))
			}
			for _, h := range headers {
				maps.Copy(req.Header, h)
			}
			if p != nil {
				length, hash, err := p.describe(ctx, req.Header)
				if err != nil {
					return middleware.BuildOutput{}, middleware.Metadata{}, err
				}
				req.ContentLength = length
				ctx = v4.SetPayloadHash(context.WithValue(ctx, payloadKey{}, p), hash)
			}
			return next.HandleBuild(ctx, in)
		})
	return func(o *s3.Options) {
		o.Retryer = aws.NopRetryer{}
		o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error { return stack.Build.Add(step, middleware.After) })
	}
}

// content is bytes to send, and where their checksum goes.
type content struct {
	body     io.ReaderAt
	size     int64
	checksum checksum
}

func (b *bucket) payload(c content) *payload {
	if c.size == 0 && c.checksum.framed() {
		c.checksum = leading
	}
	return &payload{body: c.body, size: c.size, checksum: c.checksum, frames: &b.sender.frames}
}

func (b *bucket) putObject(ctx context.Context, key string, c content, headers, conditions http.Header) (objstore.Written, error) {
	switch {
	case c.checksum == unchecked && hasChecksum(headers): // the server refuses them
		headers = headers.Clone()
		objstore.Drop(headers, isChecksum)
	case hasChecksum(headers):
		c.checksum = unchecked
	case c.checksum == trailing && headers.Get(encodingHeader) != "":
		c.checksum = leading // servers differ in what they keep of two encodings
	}
	p := b.payload(c)
	in := &s3.PutObjectInput{Bucket: &b.name, Key: &key, RequestPayer: b.payer, ContentLength: &c.size}
	out, err := b.client.PutObject(ctx, in, single(p, headers, conditions, b.encryption("X-Amz")))
	if err := p.end(err); err != nil {
		return objstore.Written{}, err
	}
	return objstore.Written{ETag: aws.ToString(out.ETag), At: b.serverTime(out.ResultMetadata)}, nil
}

func (b *bucket) deleteObject(ctx context.Context, key string, conditions http.Header) error {
	in := &s3.DeleteObjectInput{Bucket: &b.name, Key: &key, RequestPayer: b.payer}
	out, err := b.client.DeleteObject(ctx, in, single(nil, conditions))
	if err != nil {
		return err
	}
	if raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok && raw.StatusCode == http.StatusNoContent {
		return nil
	}
	// Any other status of success may be a front end's.
	if _, err = b.Head(ctx, key, objstore.HeadOptions{}); objstore.IsNoFile(err) || errors.Is(err, errs.Permission) {
		return nil
	}
	return cmp.Or(err, objstore.ErrNoResult)
}

func (b *bucket) copySource(key string) *string {
	return aws.String(b.name + "/" + httpbinding.EscapePath(key, false))
}

func (b *bucket) copyObject(ctx context.Context, from, to string, headers ...http.Header) (objstore.Written, error) {
	out, err := b.client.CopyObject(ctx, &s3.CopyObjectInput{
		Bucket: &b.name, Key: &to, RequestPayer: b.payer,
		CopySource: b.copySource(from), MetadataDirective: types.MetadataDirectiveReplace,
	}, single(nil, append(headers, b.encryption("X-Amz"), b.encryption(copySourceHeader))...))
	if err != nil || out.CopyObjectResult == nil {
		return objstore.Written{}, err
	}
	return objstore.Written{ETag: aws.ToString(out.CopyObjectResult.ETag), At: b.serverTime(out.ResultMetadata)}, nil
}

func (b *bucket) uploadPart(ctx context.Context, u objstore.Upload, number int, c content) (string, error) {
	p := b.payload(c)
	out, err := b.client.UploadPart(ctx, &s3.UploadPartInput{
		Bucket: &b.name, Key: &u.Key, RequestPayer: b.payer,
		UploadId: &u.ID, PartNumber: aws.Int32(int32(number)), ContentLength: &c.size,
	}, single(p, b.encryption("X-Amz")))
	if err := p.end(err); err != nil {
		return "", err
	}
	return result(out.ETag)
}

// result returns what an answer must have.
func result(text *string) (string, error) {
	if aws.ToString(text) == "" {
		return "", objstore.ErrNoResult
	}
	return *text, nil
}

func (b *bucket) uploadPartCopy(ctx context.Context, u objstore.Upload, number int, from objstore.Object, e block.Extent, conditions http.Header) (string, error) {
	in := &s3.UploadPartCopyInput{
		Bucket: &b.name, Key: &u.Key, RequestPayer: b.payer,
		UploadId: &u.ID, PartNumber: aws.Int32(int32(number)), CopySource: b.copySource(from.Key),
	}
	if e.Length != from.Size { // Amazon takes no range of a small object
		in.CopySourceRange = aws.String(objstore.ByteRange(e))
	}
	out, err := b.client.UploadPartCopy(ctx, in, single(nil, conditions, b.encryption("X-Amz"), b.encryption(copySourceHeader)))
	if err != nil {
		return "", err
	}
	if out.CopyPartResult == nil {
		return "", objstore.ErrNoResult
	}
	return result(out.CopyPartResult.ETag)
}

func (b *bucket) completeUpload(ctx context.Context, u objstore.Upload, receipts []string, size int64, conditions http.Header) (objstore.Written, error) {
	parts := make([]types.CompletedPart, len(receipts))
	for i, receipt := range receipts {
		parts[i] = types.CompletedPart{PartNumber: aws.Int32(int32(i + 1)), ETag: &receipt}
	}
	out, err := b.client.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &b.name, Key: &u.Key, RequestPayer: b.payer,
		UploadId: &u.ID, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts}, MpuObjectSize: &size,
	}, single(nil, conditions, b.encryption("X-Amz")))
	if err != nil {
		return objstore.Written{}, err
	}
	return objstore.Written{ETag: aws.ToString(out.ETag), At: b.serverTime(out.ResultMetadata)}, nil
}

// hasChecksum reports whether h has a checksum. A request can have only one.
func hasChecksum(h http.Header) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(h)), isChecksum)
}

func isChecksum(name string) bool {
	return strings.HasPrefix(strings.ToLower(name), objmeta.ChecksumPrefix)
}

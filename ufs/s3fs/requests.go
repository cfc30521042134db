package s3fs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"time"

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
	"millrace/ufs"
)

// This file has single attempts of the requests that change a bucket. Their errors are
// those of the SDK.

const copySourceHeader = "X-Amz-Copy-Source"

// errNoResult is an answer of success that does not say what was made. Servers begin
// such an answer before they have done the work, and front ends make it up.
var errNoResult = errors.New("the server's answer has no result")

// written is what an answer says of the object that the request made. Without an etag it
// is no proof that there is one.
type written struct {
	etag string
	at   time.Time
}

// encryption returns the headers with the customer's key, each beginning with prefix.
func (s *Store) encryption(prefix string) http.Header {
	k := s.customerKey.current()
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

func (s *Store) payload(c content) *payload {
	if c.size == 0 && c.checksum.framed() {
		c.checksum = leading
	}
	return &payload{body: c.body, size: c.size, checksum: c.checksum, frames: &s.sender.frames}
}

func (s *Store) putObject(ctx context.Context, path string, c content, headers, conditions http.Header) (written, error) {
	switch {
	case c.checksum == unchecked && hasChecksum(headers): // the server refuses them
		headers = headers.Clone()
		drop(headers, isChecksum)
	case hasChecksum(headers):
		c.checksum = unchecked
	case c.checksum == trailing && headers.Get(encodingHeader) != "":
		c.checksum = leading // servers differ in what they keep of two encodings
	}
	p := s.payload(c)
	in := &s3.PutObjectInput{Bucket: &s.bucket, Key: aws.String(s.key(path)), RequestPayer: s.payer, ContentLength: &c.size}
	out, err := s.client.PutObject(ctx, in, single(p, headers, conditions, s.encryption("X-Amz")))
	if err := p.end(err); err != nil {
		return written{}, err
	}
	return written{aws.ToString(out.ETag), s.serverTime(out.ResultMetadata)}, nil
}

func (s *Store) deleteObject(ctx context.Context, path string, conditions http.Header) error {
	in := &s3.DeleteObjectInput{Bucket: &s.bucket, Key: aws.String(s.key(path)), RequestPayer: s.payer}
	out, err := s.client.DeleteObject(ctx, in, single(nil, conditions))
	if err != nil {
		return err
	}
	if raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok && raw.StatusCode == http.StatusNoContent {
		return nil
	}
	// Any other status of success may be a front end's.
	if _, err = s.statObject(ctx, path); isNoFile(err) || errors.Is(err, errs.Permission) {
		return nil
	}
	return cmp.Or(err, errNoResult)
}

func (s *Store) copySource(path string) *string {
	return aws.String(s.bucket + "/" + httpbinding.EscapePath(s.key(path), false))
}

func (s *Store) copyObject(ctx context.Context, from, to string, headers ...http.Header) (written, error) {
	out, err := s.client.CopyObject(ctx, &s3.CopyObjectInput{
		Bucket: &s.bucket, Key: aws.String(s.key(to)), RequestPayer: s.payer,
		CopySource: s.copySource(from), MetadataDirective: types.MetadataDirectiveReplace,
	}, single(nil, append(headers, s.encryption("X-Amz"), s.encryption(copySourceHeader))...))
	if err != nil || out.CopyObjectResult == nil {
		return written{}, err
	}
	return written{aws.ToString(out.CopyObjectResult.ETag), s.serverTime(out.ResultMetadata)}, nil
}

func (s *Store) uploadPart(ctx context.Context, u ufs.Upload, number int, c content) (string, error) {
	p := s.payload(c)
	out, err := s.client.UploadPart(ctx, &s3.UploadPartInput{
		Bucket: &s.bucket, Key: aws.String(s.key(u.Draft.Path)), RequestPayer: s.payer,
		UploadId: &u.ID, PartNumber: aws.Int32(int32(number)), ContentLength: &c.size,
	}, single(p, s.encryption("X-Amz")))
	if err := p.end(err); err != nil {
		return "", err
	}
	return result(out.ETag)
}

// result returns what an answer must have.
func result(text *string) (string, error) {
	if aws.ToString(text) == "" {
		return "", errNoResult
	}
	return *text, nil
}

func (s *Store) uploadPartCopy(ctx context.Context, u ufs.Upload, number int, from ufs.Object, e block.Extent, conditions http.Header) (string, error) {
	in := &s3.UploadPartCopyInput{
		Bucket: &s.bucket, Key: aws.String(s.key(u.Draft.Path)), RequestPayer: s.payer,
		UploadId: &u.ID, PartNumber: aws.Int32(int32(number)), CopySource: s.copySource(from.Path),
	}
	if e.Length != from.Length { // Amazon takes no range of a small object
		in.CopySourceRange = aws.String(byteRange(e))
	}
	out, err := s.client.UploadPartCopy(ctx, in, single(nil, conditions, s.encryption("X-Amz"), s.encryption(copySourceHeader)))
	if err != nil {
		return "", err
	}
	if out.CopyPartResult == nil {
		return "", errNoResult
	}
	return result(out.CopyPartResult.ETag)
}

func (s *Store) completeUpload(ctx context.Context, u ufs.Upload, receipts []string, size int64, conditions http.Header) (written, error) {
	parts := make([]types.CompletedPart, len(receipts))
	for i, receipt := range receipts {
		parts[i] = types.CompletedPart{PartNumber: aws.Int32(int32(i + 1)), ETag: &receipt}
	}
	out, err := s.client.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &s.bucket, Key: aws.String(s.key(u.Draft.Path)), RequestPayer: s.payer,
		UploadId: &u.ID, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts}, MpuObjectSize: &size,
	}, single(nil, conditions, s.encryption("X-Amz")))
	if err != nil {
		return written{}, err
	}
	return written{aws.ToString(out.ETag), s.serverTime(out.ResultMetadata)}, nil
}

package s3fs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/encoding/httpbinding"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"golang.org/x/net/http/httpguts"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// This file has single attempts of the requests that change a bucket. Their errors are
// those of the SDK.

const (
	draftHeader      = "X-Amz-Meta-Millrace-Draft"
	copySourceHeader = "X-Amz-Copy-Source"
)

// written is what an answer says of the object or part that the request made.
type written struct {
	etag string
	at   time.Time
}

// isKept reports whether a header, in its canonical form, is a property of an object.
func isKept(name string) bool {
	switch name {
	case "Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Cache-Control", "Expires",
		"X-Amz-Storage-Class", "X-Amz-Website-Redirect-Location", "X-Amz-Tagging",
		"X-Amz-Server-Side-Encryption", "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id":
		return true
	default:
		return strings.HasPrefix(name, "X-Amz-Meta-")
	}
}

// objectHeaders returns the headers of the object that d makes, on top of those that
// it inherits.
func objectHeaders(d ufs.Draft, inherited http.Header) (http.Header, error) {
	h := make(http.Header)
	maps.Copy(h, inherited)
	for name, value := range d.Headers {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("the header %q has characters that HTTP does not allow", name))
		}
		h.Set(name, value)
	}
	maps.DeleteFunc(h, func(name string, _ []string) bool { return !isKept(name) || name == draftHeader })
	if d.ID != "" {
		h.Set(draftHeader, d.ID)
	}
	return h, nil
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
	if c.size == 0 && c.checksum == trailing {
		c.checksum = leading
	}
	return &payload{body: c.body, size: c.size, checksum: c.checksum, frames: &s.sender.frames}
}

func (s *Store) putObject(ctx context.Context, path string, c content, headers, conditions http.Header) (written, error) {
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
	_, err := s.client.DeleteObject(ctx, in, single(nil, conditions))
	return err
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
	return aws.ToString(out.ETag), nil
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
	if out.CopyPartResult == nil || out.CopyPartResult.ETag == nil {
		return "", errs.E(errs.Unsupported, "", "", errors.New("the server does not copy parts"))
	}
	return *out.CopyPartResult.ETag, nil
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

package s3fs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// Read opens the bytes e of one version of a file: one GET, whose answer is
// checked against obj and e before a byte of it is passed on.
func (s *Store) Read(ctx context.Context, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	const op = "read"
	if err := s.checkPath(op, obj.Path); err != nil {
		return nil, err
	}
	if err := backend.CheckExtent(obj, e); err != nil {
		return nil, errs.E(errs.Invalid, op, s.name(obj.Path), err)
	}
	content, err := s.getStored(ctx, obj, e)
	if err != nil {
		return nil, s.fail(ctx, op, obj.Path, err)
	}
	b := &body{store: s, path: obj.Path, ctx: ctx, body: content, left: e.Length}
	return s.limiter.Body(ctx, b, s.name(obj.Path)), nil
}

// getChecked asks for e, and returns no answer but to that.
func (s *Store) getChecked(ctx context.Context, gzip bool, obj ufs.Object, e block.Extent) (answer, io.ReadCloser, error) {
	head, content, err := s.get(withEncoding(ctx, gzip), obj, e)
	if err != nil {
		return head, nil, err
	}
	if err = checkAnswer(head, obj, e); err == nil {
		content, err = checkLength(head, content, e.Length)
	}
	if err != nil {
		// Not drained: the body may be as long as the object.
		return head, nil, errors.Join(err, content.Close())
	}
	if obj.Metadata != nil {
		*obj.Metadata = s.metadataOf(head.headers, head.checksums)
	}
	return head, content, nil
}

// get asks for e: once without the SDK, and then, if that was no success, with
// it, which goes on from there.
func (s *Store) get(ctx context.Context, obj ufs.Object, e block.Extent) (answer, io.ReadCloser, error) {
	in := &s3.GetObjectInput{Bucket: &s.bucket, Key: aws.String(s.key(obj.Path)), Range: aws.String(byteRange(e)), RequestPayer: s.payer}
	in.VersionId = versionID(obj)
	if modified, ok := tagModified(obj.Tag); ok {
		// A server that keeps fractions of a second has it modified after the
		// whole second that it tells. What the answer says is compared exactly.
		in.IfUnmodifiedSince = aws.Time(modified.Add(time.Second))
	} else {
		in.IfMatch = aws.String(`"` + obj.Tag + `"`)
	}
	in.SSECustomerAlgorithm, in.SSECustomerKey, in.SSECustomerKeyMD5 = s.customerKey.fields()
	var first *outcome
	if g := s.getter; g != nil && !g.off.Load() && in.VersionId == nil {
		var err error
		whole := obj.Metadata != nil && e.Length == obj.Length
		if first, err = g.get(ctx, in, whole, s.limiter); err != nil {
			return answer{}, nil, err
		}
		if first != nil && first.err == nil && first.resp.StatusCode/100 == 2 {
			first.keys.accept()
			return answerOf(first.resp, whole), first.resp.Body, nil
		}
		if first != nil {
			ctx = context.WithValue(ctx, outcomeKey{}, first)
		}
	}
	out, err := s.client.GetObject(ctx, in)
	if cerr := first.close(); err != nil || cerr != nil {
		return answer{}, nil, errors.Join(err, cerr)
	}
	if first.refusal() && first.keys == s.keys.current() { // else it was for the keys
		s.getter.off.Store(true)
	}
	head := answer{
		etag: aws.ToString(out.ETag), modified: aws.ToTime(out.LastModified), contentRange: aws.ToString(out.ContentRange), length: -1,
	}
	if raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok {
		head.status, head.headers = raw.StatusCode, raw.Header
	}
	if out.ContentLength != nil {
		head.length = *out.ContentLength
	}
	return head, out.Body, nil
}

// checkAnswer holds a GET's answer against what was asked for.
func checkAnswer(a answer, obj ufs.Object, e block.Extent) error {
	whole := e == (block.Extent{Length: obj.Length})
	v := version{etag: a.etag, modified: a.modified, length: obj.Length}
	if tag := v.tag(); tag != obj.Tag {
		return errs.E(errs.Stale, "", "", fmt.Errorf("the version is %s, not %s", tag, obj.Tag))
	}
	switch {
	case a.status == 206:
		if err := checkContentRange(a.contentRange, obj, e); err != nil {
			return err
		}
	case a.status == 200 && whole:
		// The length says the rest.
	case a.status == 200:
		return errs.E(errs.Unsupported, "", "", errors.New("the server ignores the Range header and sends the whole object"))
	default:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("unexpected HTTP status %d", a.status))
	}
	// Without a length the body itself is counted.
	if a.length < 0 || a.length == e.Length {
		return nil
	}
	if a.status == 200 { // a whole object of another length
		return errs.E(errs.Stale, "", "", &lengthError{got: a.length, want: obj.Length})
	}
	return errs.E(errs.Corrupt, "", "", &lengthError{got: a.length, want: e.Length})
}

// checkContentRange holds "bytes FIRST-LAST/LENGTH" against what was asked for.
func checkContentRange(header string, obj ufs.Object, e block.Extent) error {
	span, total, _ := strings.Cut(strings.TrimPrefix(header, "bytes "), "/")
	if length, err := strconv.ParseInt(total, 10, 64); err == nil && length != obj.Length {
		return errs.E(errs.Stale, "", "", &lengthError{got: length, want: obj.Length})
	}
	want := byteRange(e)[len("bytes="):]
	if span != want || total != strconv.FormatInt(obj.Length, 10) || !strings.HasPrefix(header, "bytes ") {
		return errs.E(errs.Corrupt, "", "", fmt.Errorf("the server answers with Content-Range %q, asked for was bytes %s/%d", header, want, obj.Length))
	}
	return nil
}

// body passes on exactly the bytes that were asked for.
type body struct {
	store *Store
	path  string
	ctx   context.Context //nolint:containedctx // the reader's life is the request's
	body  io.ReadCloser
	left  int64
	err   error // sticky
}

// Read reads the next bytes.
func (b *body) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	if len(p) == 0 {
		return 0, nil
	}
	if b.left == 0 {
		return 0, b.end()
	}
	if err := b.ctx.Err(); err != nil { // net/http notices that only in another goroutine
		b.err = b.fail(err)
		return 0, b.err
	}
	n, err := b.body.Read(p[:min(int64(len(p)), b.left)])
	b.left -= int64(n)
	switch {
	case err == nil || (b.left == 0 && errors.Is(err, io.EOF)):
		return n, nil
	case errors.Is(err, io.EOF):
		err = io.ErrUnexpectedEOF
	}
	b.err = b.fail(err)
	return n, b.err
}

// end sees to it that nothing follows the last byte, which a server that sent
// no length could do.
func (b *body) end() error {
	var one [1]byte
	n, err := b.body.Read(one[:])
	switch {
	case n > 0:
		b.err = errs.E(errs.Corrupt, "read", b.store.name(b.path), errors.New("the server sends more than was asked for"))
	case errors.Is(err, io.EOF):
		b.err = io.EOF
	default:
		b.err = b.fail(err)
	}
	return b.err
}

// fail classifies an error in mid-body: none of them says that the object is
// not there, so that all but the caller's own are worth another request.
func (b *body) fail(err error) error {
	if b.ctx.Err() != nil {
		return errs.Wrap(b.ctx.Err(), "read", b.store.name(b.path))
	}
	return errs.E(errs.Unavailable, "read", b.store.name(b.path), fmt.Errorf("%d bytes are missing: %w", b.left, err))
}

// Close ends the request. A body that was read to its end leaves its
// connection to the next request; any other takes it along.
func (b *body) Close() error {
	if b.err == nil {
		b.err = errs.E(errs.Invalid, "read", b.store.name(b.path), backend.ErrClosed)
	}
	return b.body.Close()
}

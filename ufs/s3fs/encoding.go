package s3fs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Objects are requested with Accept-Encoding: identity. Some front ends, such as Google's, then
// decompress objects that are stored with Content-Encoding: gzip, which changes the bytes and
// breaks ranges. Such a front end is asked for gzip instead, and sends the stored bytes. Its
// answers show which of the two an under-store needs.
const (
	asItIs = "identity"
	asGzip = "gzip"
)

// encodingKey has asGzip in the context of requests that want it.
type encodingKey struct{}

// withEncoding has requests ask for gzip, or not.
func withEncoding(ctx context.Context, gzip bool) context.Context {
	if !gzip {
		return ctx
	}
	return context.WithValue(ctx, encodingKey{}, asGzip)
}

// encodingOf returns what requests of a context ask for.
func encodingOf(ctx context.Context) string {
	if v, ok := ctx.Value(encodingKey{}).(string); ok {
		return v
	}
	return asItIs
}

// maxUnsaid is how long an answer may be that does not say its length.
const maxUnsaid = 64 << 20

// checkLength buffers a body without a Content-Length, such as one that is decompressed on the
// way, and checks that it has length bytes. What is returned gets cached, so it must be known
// to be complete first.
func checkLength(a answer, body io.ReadCloser, length int64) (io.ReadCloser, error) {
	if a.length >= 0 {
		return body, nil
	}
	if length > maxUnsaid {
		return body, errs.E(errs.Unsupported, "", "", errors.New("the server does not say how much it sends"))
	}
	data, err := io.ReadAll(io.LimitReader(body, length+1))
	switch n := int64(len(data)); {
	case err != nil:
		return body, errs.E(errs.Unavailable, "", "", fmt.Errorf("%d bytes are missing: %w", length-n, err))
	case n != length:
		return body, &lengthError{got: n, want: length}
	}
	return struct {
		io.Reader
		io.Closer
	}{bytes.NewReader(data), body}, nil
}

// lengthError is that of an answer with another number of bytes than was asked for.
type lengthError struct{ got, want int64 }

func (e *lengthError) Error() string {
	if e.got > e.want {
		return fmt.Sprintf("there are more than the %d bytes that were asked for", e.want)
	}
	return fmt.Sprintf("there are %d bytes, not %d", e.got, e.want)
}

// altered reports whether an answer is about the very version that was asked for,
// and err says that it has other bytes: somebody on the way changed them.
func (a answer) altered(obj ufs.Object, err error) bool {
	if err == nil {
		return false
	}
	tag, strong := strongTag(strings.TrimPrefix(a.etag, "W/"))
	if !strong || tag != obj.Tag {
		return false
	}
	_, length := errors.AsType[*lengthError](err)
	return length || a.status == http.StatusOK || strings.HasPrefix(a.etag, "W/")
}

// alteredError is that of bytes that cannot be had as they are stored.
func alteredError(why error) error {
	return errs.E(errs.Unsupported, "", "", fmt.Errorf("the server sends other bytes than it has stored: %w", why)).
		WithHint("does a proxy or the cloud decompress objects that have Content-Encoding: gzip? Give them Cache-Control: no-transform, or store them without Content-Encoding")
}

// getStored asks for e as it is stored, and in the other encoding where the answer
// is not that.
func (s *Store) getStored(ctx context.Context, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	gzip := s.gzip.Load()
	head, content, err := s.getChecked(ctx, gzip, obj, e)
	if !head.altered(obj, err) {
		return content, err
	}
	head, content, err = s.getChecked(ctx, !gzip, obj, e)
	switch {
	case err == nil:
		s.gzip.Store(!gzip)
		return content, nil
	case !head.altered(obj, err):
		return nil, err
	case head.status == http.StatusPartialContent && errors.Is(err, errs.Stale):
		// A part of something longer or shorter: the caller may be wrong about its length.
		if info, serr := s.statObject(ctx, obj.Path); serr == nil && info.Size != obj.Length {
			return nil, err
		}
	}
	return nil, alteredError(err)
}

// head asks for what is known of an object, as it is stored.
func (s *Store) head(ctx context.Context, in *s3.HeadObjectInput) (*s3.HeadObjectOutput, error) {
	gzip := s.gzip.Load()
	out, err := s.client.HeadObject(withEncoding(ctx, gzip), in)
	if err != nil || tellsLength(out) {
		return out, err
	}
	if other, err := s.client.HeadObject(withEncoding(ctx, !gzip), in); err == nil && tellsLength(other) {
		s.gzip.Store(!gzip)
		return other, nil
	}
	return nil, alteredError(errors.New("it does not say how long the object is"))
}

// tellsLength reports whether an answer has the length of an object as it is stored.
func tellsLength(out *s3.HeadObjectOutput) bool {
	if out.ContentLength == nil || *out.ContentLength < 0 {
		return false
	}
	raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response)
	if !ok {
		return true
	}
	stored := raw.Header.Get("X-Goog-Stored-Content-Encoding")
	return stored != asGzip || raw.Header.Get("Content-Encoding") == stored
}

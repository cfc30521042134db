package s3fs

import (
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
	"millrace/ufs/internal/objstore"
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

// altered reports whether an answer is about the very version that was asked for,
// and err says that it has other bytes: somebody on the way changed them.
func altered(a objstore.Answer, obj ufs.Object, err error) bool {
	if err == nil || errors.Is(err, objstore.ErrUnknownLink) {
		return false
	}
	tag, strong := objstore.StrongTag(strings.TrimPrefix(a.ETag, "W/"))
	if !strong || tag != obj.Tag {
		return false
	}
	_, length := errors.AsType[*objstore.LengthError](err)
	return length || a.Status == http.StatusOK || strings.HasPrefix(a.ETag, "W/")
}

// alteredError is that of bytes that cannot be had as they are stored.
func alteredError(why error) error {
	return errs.E(errs.Unsupported, "", "", fmt.Errorf("the server sends other bytes than it has stored: %w", why)).
		WithHint("does a proxy or the cloud decompress objects that have Content-Encoding: gzip? Give them Cache-Control: no-transform, or store them without Content-Encoding")
}

// Get implements objstore.Bucket. It asks for e as it is stored, and in the other encoding where the answer
// is not that.
func (b *bucket) Get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	gzip := b.gzip.Load()
	head, content, err := b.getChecked(ctx, gzip, key, obj, e)
	if !altered(head, obj, err) {
		return content, err
	}
	head, content, err = b.getChecked(ctx, !gzip, key, obj, e)
	switch {
	case err == nil:
		b.gzip.Store(!gzip)
		return content, nil
	case !altered(head, obj, err):
		return nil, err
	case head.Status == http.StatusPartialContent && errors.Is(err, errs.Stale):
		// A part of something longer or shorter: the caller may be wrong about its length.
		if info, serr := b.Head(ctx, key, objstore.HeadOptions{}); serr == nil && info.Size != obj.Length {
			return nil, err
		}
	}
	return nil, alteredError(err)
}

// head asks for what is known of an object, as it is stored.
func (b *bucket) head(ctx context.Context, in *s3.HeadObjectInput) (*s3.HeadObjectOutput, error) {
	gzip := b.gzip.Load()
	out, err := b.client.HeadObject(withEncoding(ctx, gzip), in)
	if err != nil || tellsLength(out) {
		return out, err
	}
	if other, err := b.client.HeadObject(withEncoding(ctx, !gzip), in); err == nil && tellsLength(other) {
		b.gzip.Store(!gzip)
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

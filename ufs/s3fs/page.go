package s3fs

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/ufs/internal/objstore"
)

// page is the answer to one ListObjectsV2. Its names are as the server wrote them, until listNames has read them.
type page struct {
	objstore.Page

	encoding string // of keys and prefixes, as the server says
	vendor   vendor
}

// storageClass returns ufs.Info.Class for the name of a class.
func storageClass[T ~string | []byte](name T) string {
	if string(name) == "STANDARD" {
		return ""
	}
	return string(name)
}

// listPage asks for a page. Its names are as the server wrote them.
func (b *bucket) listPage(ctx context.Context, in *s3.ListObjectsV2Input) (*page, error) {
	out, err := b.client.ListObjectsV2(ctx, in, s3.WithAPIOptions(b.bodies.decodePages))
	if err != nil {
		return nil, err
	}
	p, ok := out.ResultMetadata.Get(pageKey{}).(*page)
	if !ok {
		p = pageOf(out)
	}
	p.Now = b.serverTime(out.ResultMetadata)
	p.vendor = vendorOfAnswer(out.ResultMetadata)
	return p, nil
}

// pageOf returns what the SDK read.
func pageOf(out *s3.ListObjectsV2Output) *page {
	p := &page{
		encoding: string(out.EncodingType),
		Objects:  make([]objstore.Object, 0, len(out.Contents)), More: aws.ToBool(out.IsTruncated), Token: aws.ToString(out.NextContinuationToken),
	}
	for i := range out.Contents {
		o := &out.Contents[i]
		size := int64(-1)
		if o.Size != nil {
			size = *o.Size
		}
		p.Objects = append(p.Objects, objstore.Object{
			Key: aws.ToString(o.Key), ETag: aws.ToString(o.ETag), Size: size, Modified: aws.ToTime(o.LastModified), Class: storageClass(o.StorageClass),
		})
	}
	for i := range out.CommonPrefixes {
		p.Prefixes = append(p.Prefixes, aws.ToString(out.CommonPrefixes[i].Prefix))
	}
	return p
}

// pageKey is the key of a page in the metadata of a call.
type pageKey struct{}

// maxPageBody bounds the answers that are read whole, in bytes; the SDK reads
// what is longer as it comes.
const maxPageBody = 8 << 20

// bodies are buffers for the bodies of answers.
type bodies struct {
	most int64 // bytes of a body that are read into one
	pool sync.Pool
}

func (b *bodies) get() *bytes.Buffer {
	if buf, ok := b.pool.Get().(*bytes.Buffer); ok {
		buf.Reset()
		return buf
	}
	return new(bytes.Buffer)
}

// decodePages makes the calls of a stack have their pages read by parsePage.
// What that does not know, and errors, are for the SDK.
func (b *bodies) decodePages(stack *middleware.Stack) error {
	d := &pageDecoder{bodies: b}
	var err error
	d.sdk, err = stack.Deserialize.Swap(d.ID(), d)
	return err
}

// pageDecoder stands in the place of the SDK's decoder of ListObjectsV2.
type pageDecoder struct {
	bodies *bodies
	sdk    middleware.DeserializeMiddleware
}

// ID implements middleware.DeserializeMiddleware.
func (*pageDecoder) ID() string { return "OperationDeserializer" }

// HandleDeserialize implements middleware.DeserializeMiddleware.
func (d *pageDecoder) HandleDeserialize(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (
	middleware.DeserializeOutput, middleware.Metadata, error,
) {
	out, metadata, err := next.HandleDeserialize(ctx, in)
	again := middleware.DeserializeHandlerFunc(func(context.Context, middleware.DeserializeInput) (middleware.DeserializeOutput, middleware.Metadata, error) {
		return out, metadata, err
	})
	response, ok := out.RawResponse.(*smithyhttp.Response)
	if err != nil || !ok || response.StatusCode != http.StatusOK {
		return d.sdk.HandleDeserialize(ctx, in, again)
	}
	buf := d.bodies.get()
	defer d.bodies.pool.Put(buf)
	_, broken := buf.ReadFrom(io.LimitReader(response.Body, d.bodies.most))
	if broken == nil {
		if p, unusual := parsePage(buf.Bytes()); unusual == nil {
			out.Result = &s3.ListObjectsV2Output{}
			metadata.Set(pageKey{}, p)
			return out, metadata, response.Body.Close()
		}
	}
	body := response.Body
	response.Body = &readAgain{Reader: io.MultiReader(bytes.NewReader(buf.Bytes()), &failingReader{broken}, body), Closer: body}
	read, readMetadata, err := d.sdk.HandleDeserialize(ctx, in, again)
	if err != nil && broken == nil {
		if p, unusual := parseAnyText(buf.Bytes()); unusual == nil {
			out.Result = &s3.ListObjectsV2Output{}
			metadata.Set(pageKey{}, p)
			return out, metadata, body.Close()
		}
	}
	return read, readMetadata, err
}

// readAgain is a body that was read before.
type readAgain struct {
	io.Reader
	io.Closer
}

// failingReader fails with an error, if there is one, and ends otherwise.
type failingReader struct{ err error }

func (r *failingReader) Read([]byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	return 0, io.EOF
}

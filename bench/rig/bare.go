package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sync/errgroup"
)

// Part is the length in bytes of the ranges in which the bare client asks for
// large objects.
const Part int64 = 8 << 20

// Bare is the bare S3 client, the yardstick of every cold figure: the AWS SDK
// with pooled buffers, as many idle connections as readers, no checksum
// validation, and nothing else. It is safe for concurrent use.
type Bare struct {
	s3      *s3.Client
	bucket  string
	buffers sync.Pool
}

// Endpoint says where an S3 server is and how to sign in.
type Endpoint struct {
	URL, Region, AccessKey, SecretKey string
}

// NewBare makes a client for one bucket, for at most readers concurrent
// requests.
func NewBare(e Endpoint, bucket string, readers int, options ...func(*http.Transport)) *Bare {
	httpClient := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.MaxIdleConns, t.MaxIdleConnsPerHost = readers, readers
		t.ReadBufferSize = 64 << 10
	}).WithTransportOptions(options...)
	client := s3.New(s3.Options{
		BaseEndpoint:               aws.String(e.URL),
		Region:                     e.Region,
		Credentials:                credentials.NewStaticCredentialsProvider(e.AccessKey, e.SecretKey, ""),
		UsePathStyle:               true,
		HTTPClient:                 httpClient,
		RequestChecksumCalculation: aws.RequestChecksumCalculationWhenRequired,
		ResponseChecksumValidation: aws.ResponseChecksumValidationWhenRequired,
	})
	return &Bare{s3: client, bucket: bucket, buffers: sync.Pool{New: func() any {
		b := make([]byte, 1<<20)
		return &b
	}}}
}

// CreateBucket makes the bucket.
func (b *Bare) CreateBucket(ctx context.Context) error {
	_, err := b.s3.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: &b.bucket})
	return err
}

// Put stores an object.
func (b *Bare) Put(ctx context.Context, key string, body io.ReadSeeker) error {
	_, err := b.s3.PutObject(ctx, &s3.PutObjectInput{Bucket: &b.bucket, Key: &key, Body: body}, unsignedBody)
	return err
}

// Get copies a whole object with one request.
func (b *Bare) Get(ctx context.Context, o Object, to io.Writer) error {
	return b.get(ctx, o, 0, o.Size, to)
}

// Read gets every object of the set with that many readers at once: large
// ones in ranges of Part, small ones whole. The bytes are thrown away.
func (b *Bare) Read(ctx context.Context, d Dataset, readers int) error {
	return eachRange(ctx, d, readers, Part, func(ctx context.Context, o Object, off, n int64) error { return b.get(ctx, o, off, n, io.Discard) })
}

// Download is Read into files below root, which are not synced.
func (b *Bare) Download(ctx context.Context, d Dataset, root string, readers int) error {
	return Download(ctx, d, root, readers, Part, b.get)
}

// Download is Bare.Download for any way to get a range, of at most part bytes.
func Download(ctx context.Context, d Dataset, root string, readers int, part int64, get func(ctx context.Context, o Object, off, n int64, to io.Writer) error) error {
	return eachRange(ctx, d, readers, part, func(ctx context.Context, o Object, off, n int64) error {
		path := filepath.Join(root, filepath.FromSlash(o.Key))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
		if err != nil {
			return err
		}
		return errors.Join(get(ctx, o, off, n, io.NewOffsetWriter(f, off)), f.Close())
	})
}

// eachRange calls do for each part of each object, in that many goroutines.
func eachRange(ctx context.Context, d Dataset, readers int, part int64, do func(ctx context.Context, o Object, off, n int64) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(readers)
	for _, o := range d.Objects {
		for off := int64(0); off < o.Size; off += part {
			g.Go(func() error { return do(ctx, o, off, min(part, o.Size-off)) })
		}
	}
	return g.Wait()
}

// Walk counts the objects below a prefix by listing one directory after the other.
func (b *Bare) Walk(ctx context.Context, prefix string) (objects int, err error) {
	pages := s3.NewListObjectsV2Paginator(b.s3, &s3.ListObjectsV2Input{Bucket: &b.bucket, Prefix: &prefix, Delimiter: aws.String("/")})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return 0, err
		}
		objects += len(page.Contents)
		for _, dir := range page.CommonPrefixes {
			below, err := b.Walk(ctx, aws.ToString(dir.Prefix))
			if err != nil {
				return 0, err
			}
			objects += below
		}
	}
	return objects, nil
}

func (b *Bare) get(ctx context.Context, o Object, off, n int64, to io.Writer) error {
	in := &s3.GetObjectInput{Bucket: &b.bucket, Key: &o.Key}
	if n < o.Size {
		in.Range = aws.String(fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	}
	out, err := b.s3.GetObject(ctx, in)
	if err != nil {
		return err
	}
	buf := b.buffers.Get().(*[]byte) //nolint:forcetypeassert // the pool holds nothing else
	defer b.buffers.Put(buf)
	var got int64
	for err == nil {
		var k int
		k, err = out.Body.Read(*buf)
		got += int64(k)
		if _, werr := to.Write((*buf)[:k]); werr != nil {
			err = werr
		}
	}
	if cerr := out.Body.Close(); errors.Is(err, io.EOF) {
		err = cerr
	}
	if err == nil && got != n {
		err = fmt.Errorf("get %s: %d bytes of %d", o.Key, got, n)
	}
	return err
}

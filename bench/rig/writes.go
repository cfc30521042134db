package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/wait"
)

// Prepared is a data set whose bytes are in memory, so that making them is not measured.
type Prepared struct {
	Dataset

	contents []*Content
}

// Prepare makes the bytes of a data set. It takes up to 1 MiB of memory for each object.
func Prepare(d Dataset) Prepared {
	p := Prepared{Dataset: d}
	for _, o := range d.Objects {
		p.contents = append(p.contents, NewContent(o.Key, o.Size))
	}
	return p
}

// Write makes the directories and files below root with that many writers at once, 1 MiB
// at a time. With fsync each file is synced before it is closed.
func (p Prepared) Write(ctx context.Context, root string, writers int, fsync bool) error {
	made := ""
	for _, o := range p.Objects {
		if dir := filepath.Dir(o.Key); dir != made {
			if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
				return err
			}
			made = dir
		}
	}
	var next atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for range writers {
		g.Go(func() error {
			buf := make([]byte, readSize)
			for i := next.Add(1) - 1; i < int64(len(p.Objects)); i = next.Add(1) - 1 {
				if err := writeContent(ctx, filepath.Join(root, p.Objects[i].Key), p.contents[i], buf, fsync); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// Upload stores the objects with that many requests at once for small objects, and as
// many for the parts of each large one.
func (b *Bare) Upload(ctx context.Context, p Prepared, writers int) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(writers)
	for i, o := range p.Objects {
		g.Go(func() error {
			body := contentAt{p.contents[i]}
			if o.Size > Part {
				return b.uploadParts(ctx, o, body, writers)
			}
			return b.Put(ctx, o.Key, io.NewSectionReader(body, 0, o.Size))
		})
	}
	return g.Wait()
}

// unsignedBody spares client and server the SHA-256 of the body, which the SDK computes
// only because the server has no TLS.
func unsignedBody(o *s3.Options) {
	o.APIOptions = append(o.APIOptions, v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware)
}

func (b *Bare) uploadParts(ctx context.Context, o Object, body io.ReaderAt, writers int) error {
	upload, err := b.s3.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: &b.bucket, Key: &o.Key})
	if err != nil {
		return err
	}
	parts := make([]types.CompletedPart, (o.Size+Part-1)/Part)
	g, sending := errgroup.WithContext(ctx)
	g.SetLimit(writers)
	for i := range parts {
		g.Go(func() error {
			off, number := int64(i)*Part, aws.Int32(int32(i+1))
			out, err := b.s3.UploadPart(sending, &s3.UploadPartInput{
				Bucket: &b.bucket, Key: &o.Key, UploadId: upload.UploadId, PartNumber: number,
				Body: io.NewSectionReader(body, off, min(Part, o.Size-off)),
			}, unsignedBody)
			if err == nil {
				parts[i] = types.CompletedPart{ETag: out.ETag, PartNumber: number}
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	_, err = b.s3.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &b.bucket, Key: &o.Key, UploadId: upload.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
	})
	return err
}

// Await lists the bucket until it has every object of the set at its full size, and
// returns how many requests that took. What was found is not listed again.
func (b *Bare) Await(ctx context.Context, d Dataset) (lists int64, err error) {
	missing := slices.SortedFunc(slices.Values(d.Objects), func(a, b Object) int { return cmp.Compare(a.Key, b.Key) })
	in := &s3.ListObjectsV2Input{Bucket: &b.bucket}
	for len(missing) > 0 {
		page, err := b.s3.ListObjectsV2(ctx, in)
		if err != nil {
			return lists, err
		}
		lists++
		before := len(missing)
		for _, o := range page.Contents {
			if len(missing) > 0 && missing[0] == (Object{aws.ToString(o.Key), aws.ToInt64(o.Size)}) {
				missing, in.StartAfter = missing[1:], o.Key
			}
		}
		// A listing that is mostly in vain takes the server's time from those who upload.
		if len(missing) > 0 && (!aws.ToBool(page.IsTruncated) || before-len(missing) < len(page.Contents)/2) {
			if err := wait.For(ctx, 100*time.Millisecond); err != nil {
				return lists, errors.Join(err, fmt.Errorf("%s is not whole in the bucket", missing[0].Key))
			}
		}
	}
	return lists, nil
}

// WriteFile writes n bytes to a file and waits until they are on the disk.
func WriteFile(ctx context.Context, path string, n int64) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	buf := make([]byte, readSize)
	for at := int64(0); at < n; at += int64(len(buf)) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if _, err := f.Write(buf[:min(int64(len(buf)), n-at)]); err != nil {
			return err
		}
	}
	return f.Sync()
}

func writeContent(ctx context.Context, path string, content *Content, buf []byte, fsync bool) (err error) {
	// os.Create would ask a FUSE mount whether the file can be polled.
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CREAT|unix.O_TRUNC|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return &os.PathError{Op: "create", Path: path, Err: err}
	}
	f := os.NewFile(uintptr(fd), path)
	defer func() { err = errors.Join(err, f.Close()) }()
	for off := int64(0); off < content.size; off += int64(len(buf)) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		p := buf[:min(int64(len(buf)), content.size-off)]
		content.ReadAt(p, off)
		if _, err := f.Write(p); err != nil {
			return err
		}
	}
	if fsync {
		return f.Sync()
	}
	return nil
}

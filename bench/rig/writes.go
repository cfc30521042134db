package rig

import (
	"bytes"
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

// EachFile calls do for every file of a set below root, with one thread for each directory.
func EachFile(ctx context.Context, root string, d Dataset, do func(path string) error) error {
	dirs := map[string][]string{}
	for _, o := range d.Objects {
		dir := filepath.Dir(o.Key)
		dirs[dir] = append(dirs[dir], filepath.Join(root, o.Key))
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, paths := range dirs {
		g.Go(func() error {
			for _, path := range paths {
				if err := errors.Join(context.Cause(ctx), do(path)); err != nil {
					return fmt.Errorf("%s: %w", path, err)
				}
			}
			return nil
		})
	}
	return g.Wait()
}

const (
	logName = "log"
	logLine = "step 000000, loss 0.000000, learning rate 0.000000, tokens 0000\n"
)

// AppendLines appends n lines to a log in dir, each with an fsync.
func AppendLines(ctx context.Context, dir string, n int) error {
	f, err := os.OpenFile(filepath.Join(dir, logName), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	for i := 0; i < n && err == nil; i++ {
		_, err = f.WriteString(logLine)
		err = errors.Join(err, f.Sync(), context.Cause(ctx))
	}
	return errors.Join(err, f.Close())
}

// CheckLines compares the log in dir with what AppendLines writes.
func CheckLines(dir string, n int) error {
	got, err := os.ReadFile(filepath.Join(dir, logName))
	if err == nil && !bytes.Equal(got, bytes.Repeat([]byte(logLine), n)) {
		err = fmt.Errorf("the %d bytes of the file are not the %d lines that were appended", len(got), n)
	}
	return err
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
			_, err := b.s3.PutObject(ctx, &s3.PutObjectInput{Bucket: &b.bucket, Key: &o.Key, Body: io.NewSectionReader(body, 0, o.Size)}, unsignedBody)
			return err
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

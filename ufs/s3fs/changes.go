package s3fs

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// Put implements objstore.Bucket.
func (b *bucket) Put(ctx context.Context, key string, body *io.SectionReader, properties http.Header, c objstore.Condition) (objstore.Written, error) {
	w, err := b.putObject(ctx, key, content{body, body.Size(), checksum(b.checksum.Load())}, properties, headerOf("", c))
	return w, b.failure(ctx, err)
}

// Copy implements objstore.Bucket.
func (b *bucket) Copy(ctx context.Context, from, to string, properties http.Header, onFrom, onTo objstore.Condition) (objstore.Written, error) {
	var tags http.Header
	if properties.Get(objstore.TagsHeader) != "" {
		tags = http.Header{objstore.TagsHeader + "-Directive": {"REPLACE"}}
	}
	w, err := b.copyObject(ctx, from, to, properties, tags, headerOf("", onTo), headerOf(sourcePrefix, onFrom))
	return w, b.failure(ctx, err)
}

// Delete implements objstore.Bucket.
func (b *bucket) Delete(ctx context.Context, key string, c objstore.Condition) error {
	return b.failure(ctx, b.deleteObject(ctx, key, headerOf("", c)))
}

// Begin implements objstore.Bucket.
func (b *bucket) Begin(ctx context.Context, key string, properties http.Header, lasting bool) (string, error) {
	can, err := b.probes[objstore.Uploads].get(ctx)
	if err != nil {
		return "", err
	}
	u, err := b.begin(ctx, key, properties)
	if err == nil && lasting && can.marks {
		_ = b.mark(ctx, u, can.checksum) // the file is more important; its parts will tell what is wrong
	}
	return u.ID, err
}

// begin starts an upload. One whose answer was lost stays behind, without parts.
func (b *bucket) begin(ctx context.Context, key string, properties http.Header) (objstore.Upload, error) {
	u := objstore.Upload{Key: key}
	err := b.repeat(ctx, func() error {
		in := &s3.CreateMultipartUploadInput{Bucket: &b.name, Key: &key, RequestPayer: b.payer}
		out, err := b.client.CreateMultipartUpload(ctx, in, single(nil, properties, b.encryption("X-Amz")))
		if err == nil {
			u.ID, err = result(out.UploadId)
		}
		return err
	}, nil)
	return u, err
}

// PutPart implements objstore.Bucket.
func (b *bucket) PutPart(ctx context.Context, u objstore.Upload, number int, body *io.SectionReader) (string, error) {
	can, err := b.probes[objstore.Uploads].get(ctx)
	if err != nil {
		return "", err
	}
	return b.sendPart(ctx, u, number, content{body, body.Size(), can.checksum})
}

func (b *bucket) sendPart(ctx context.Context, u objstore.Upload, number int, c content) (receipt string, err error) {
	err = b.repeat(ctx, func() (err error) {
		receipt, err = b.uploadPart(ctx, u, number, c)
		return err
	}, nil)
	return receipt, err
}

// CopyPart implements objstore.Bucket.
func (b *bucket) CopyPart(ctx context.Context, u objstore.Upload, number int, from objstore.Object, e block.Extent, onFrom objstore.Condition) (string, error) {
	receipt, err := b.uploadPartCopy(ctx, u, number, from, e, headerOf(sourcePrefix, onFrom))
	return receipt, b.failure(ctx, err)
}

// Complete implements objstore.Bucket.
func (b *bucket) Complete(ctx context.Context, u objstore.Upload, receipts []string, size int64, _ http.Header, c objstore.Condition) (objstore.Written, error) {
	w, err := b.completeUpload(ctx, u, receipts, size, headerOf("", c))
	if _, hint := classifyChange(statusOf(err)); hint == hintConflict { // after which Amazon wants a new upload
		return w, objstore.UploadLost(b.failChange(ctx, err))
	}
	return w, b.failure(ctx, err)
}

// Abort implements objstore.Bucket.
func (b *bucket) Abort(ctx context.Context, u objstore.Upload) error {
	err := b.repeat(ctx, func() error {
		in := &s3.AbortMultipartUploadInput{Bucket: &b.name, Key: &u.Key, UploadId: &u.ID, RequestPayer: b.payer}
		_, err := b.client.AbortMultipartUpload(ctx, in, single(nil))
		return err
	}, nil)
	if errors.Is(err, ufs.ErrUploadLost) || errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}

package azurefs

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// Head implements objstore.Bucket.
func (b *bucket) Head(ctx context.Context, key string, _ objstore.HeadOptions) (objstore.Head, error) {
	name, err := b.nameOf(ctx, key)
	if err != nil {
		return objstore.Head{}, err
	}
	found, response, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (blob.GetPropertiesResponse, error) { //nolint:bodyclose // the SDK has
		return b.blob(name).GetProperties(ctx, nil)
	})
	if err := checkResult(found.ETag != nil && found.ContentLength != nil, err); err != nil {
		return objstore.Head{}, err
	}
	h := response.Header
	if h.Get("X-Ms-Resource-Type") != "" {
		b.namespace.Store(hierarchical)
	}
	head := objstore.Head{
		Header: propertiesOf(h), Now: b.http.ServerTime(h),
		Key: key, ETag: h.Get("ETag"), Size: value(found.ContentLength), Modified: value(found.LastModified),
	}
	head.Class, head.Folder = head.Header.Get(objstore.ClassHeader), name == key && head.Size == 0 && isSet(found.Metadata, folderMetadata)
	head.HoldsLink = holdsLink(found.Metadata)
	return head, nil
}

// Get implements objstore.Bucket. It sends no condition, with which a removed blob would look replaced. Its
// response does not show the tier, so it brings no metadata.
func (b *bucket) Get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	if _, err := b.nameOf(ctx, key); err != nil {
		return nil, err
	}
	response, err := b.download(ctx, key, e)
	if err != nil {
		return nil, err
	}
	if obj, err = b.sameBytes(ctx, key, obj, e, response.Header); err != nil {
		return nil, errors.Join(err, response.Body.Close())
	}
	obj.Metadata = nil
	return b.Accept(objstore.AnswerOf(response, false), response.Body, obj, e)
}

// download returns a response whose body the caller closes.
func (b *bucket) download(ctx context.Context, key string, e block.Extent) (*http.Response, error) {
	header := http.Header{"X-Ms-Range": {objstore.ByteRange(e)}}
	_, response, err := call(ctx, b.http.Retry, header, func(ctx context.Context) (blob.DownloadStreamResponse, error) {
		return b.blob(key).DownloadStream(ctx, nil)
	})
	if err == nil && response.Header.Get("ETag") == "" {
		err = errors.Join(checkResult(false, nil), response.Body.Close())
	}
	return response, err
}

// checkResult keeps a proxy's page from being taken for an empty list, or another version.
func checkResult(found bool, err error) error {
	if err == nil && !found {
		return errs.E(errs.Unavailable, "", "", objstore.ErrNoResult)
	}
	return err
}

func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
}

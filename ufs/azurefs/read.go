package azurefs

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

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
	head.Class, head.Folder = head.Header.Get(objstore.ClassHeader), name == key && isFolder(found.Metadata, head.Size)
	return head, nil
}

// Get implements objstore.Bucket. It sends no condition, with which a removed blob would look replaced. Its
// response does not show the tier, so it brings no metadata.
func (b *bucket) Get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	if _, err := b.nameOf(ctx, key); err != nil {
		return nil, err
	}
	header := http.Header{"X-Ms-Range": {objstore.ByteRange(e)}}
	_, response, err := call(ctx, b.http.Retry, header, func(ctx context.Context) (blob.DownloadStreamResponse, error) {
		return b.blob(key).DownloadStream(ctx, nil)
	})
	if err != nil {
		return nil, err
	}
	if response.Header.Get("ETag") == "" {
		return nil, errors.Join(checkResult(false, nil), response.Body.Close())
	}
	obj.Metadata = nil
	return b.Accept(objstore.AnswerOf(response, false), response.Body, obj, e)
}

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, q objstore.Query) (*objstore.Page, error) {
	p, err := b.listPage(ctx, q)
	for next := q; err == nil && p.More && len(p.Objects)+len(p.Prefixes) == 0 && p.Token != next.Token; p, err = b.listPage(ctx, next) {
		next.Token = p.Token // addFolder needs to know whether there is anything
	}
	if err != nil {
		return nil, err
	}
	slices.Sort(p.Prefixes) // Azure compares names as UTF-16
	slices.SortFunc(p.Objects, func(a, b objstore.Object) int { return strings.Compare(a.Key, b.Key) })
	// The start is inclusive, and older servers ignore it.
	p.Objects = slices.DeleteFunc(p.Objects, func(o objstore.Object) bool { return o.Key <= q.After && !(o.Folder && o.Key+"/" > q.After) })
	p.Prefixes = slices.DeleteFunc(p.Prefixes, func(dir string) bool { return dir <= q.After && !strings.HasPrefix(q.After, dir) })
	return p, b.addFolder(ctx, q, p)
}

func (b *bucket) listPage(ctx context.Context, q objstore.Query) (*objstore.Page, error) {
	options := container.ListBlobsHierarchyOptions{
		Include: container.ListBlobsInclude{Metadata: true}, Prefix: optional(q.Prefix), Marker: optional(q.Token), MaxResults: &q.Most,
	}
	if q.After != "" && q.Token == "" {
		options.MaxResults = new(q.Most + 1)
	}
	if start := strings.TrimSuffix(q.After, objstore.LastChar); start != "" {
		// In a hierarchical account it names a path, and not a place in the order.
		if isTree, err := b.isHierarchical(ctx); err != nil {
			return nil, err
		} else if !isTree {
			ctx = context.WithValue(ctx, startKey{}, start)
		}
	}
	var blobs []*container.BlobItem
	p := &objstore.Page{}
	_, response, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (struct{}, error) { //nolint:bodyclose // the SDK has
		if !q.Delimited {
			answer, err := b.container.NewListBlobsFlatPager(new(container.ListBlobsFlatOptions(options))).NextPage(ctx)
			blobs, p.Token = value(answer.Segment).BlobItems, value(answer.NextMarker)
			return struct{}{}, checkResult(answer.Segment != nil, err)
		}
		answer, err := b.container.NewListBlobsHierarchyPager("/", &options).NextPage(ctx)
		blobs, p.Token = value(answer.Segment).BlobItems, value(answer.NextMarker)
		for _, dir := range value(answer.Segment).BlobPrefixes {
			p.Prefixes = append(p.Prefixes, value(dir.Name))
		}
		return struct{}{}, checkResult(answer.Segment != nil, err)
	})
	if err != nil {
		return nil, err
	}
	p.More, p.Now = p.Token != "", b.http.ServerTime(response.Header)
	for _, item := range blobs {
		p.Objects = append(p.Objects, objectOf(item))
	}
	return p, nil
}

// checkResult keeps a proxy's page from being taken for an empty list, or another version.
func checkResult(found bool, err error) error {
	if err == nil && !found {
		return errs.E(errs.Unavailable, "", "", objstore.ErrNoResult)
	}
	return err
}

func objectOf(item *container.BlobItem) objstore.Object {
	has := value(item.Properties)
	o := objstore.Object{Key: value(item.Name), ETag: string(value(has.ETag)), Size: -1, Modified: value(has.LastModified)}
	if has.ContentLength != nil {
		o.Size = *has.ContentLength
	}
	o.Class, o.Folder = classOf(string(value(has.AccessTier)), value(has.AccessTierInferred)), isFolder(item.Metadata, o.Size)
	return o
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

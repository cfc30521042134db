package azurefs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"millrace/ufs/internal/objstore"
)

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, q objstore.Query) (*objstore.Page, error) {
	at, most := cursorOf(q), q.Most
	if at.from != "" && at.marker == "" { // the start is inclusive
		most++
	}
	for {
		p, next, err := b.listAt(ctx, q, at, most)
		if err != nil {
			return nil, err
		}
		if p.Order == objstore.TreeOrder && !q.Delimited && q.After != "" { // the caller learns to ask in another way
			return p, nil
		} else if next == nil || *next == at || len(p.Objects)+len(p.Prefixes) > 0 { // addFolder needs to know whether there is anything
			return p, b.addFolder(ctx, q, p)
		}
		at, most = *next, b.PageSize
	}
}

// listAt makes one request, and returns what it adds to the listing.
func (b *bucket) listAt(ctx context.Context, q objstore.Query, at cursor, most int32) (*objstore.Page, *cursor, error) {
	options, err := b.listOptions(ctx, q, at, most)
	if err != nil {
		return nil, nil, err
	}
	got, err := b.listBlobs(ctx, options, q.Delimited)
	if err != nil {
		return nil, nil, err
	}
	isTree, err := b.isHierarchical(ctx)
	if err != nil {
		return nil, nil, err
	}
	if isTree && q.Delimited {
		got.nameDirectories()
		b.noteMarker(q.Prefix, value(options.Marker), got.entries)
	}
	entries, next := got.entries, &cursor{at.from, got.marker}
	if !q.Any {
		entries, next = at.advance(q.Prefix, entries, got.marker)
	} else if got.marker == "" {
		next = nil
	}
	p := &objstore.Page{Now: got.now, More: next != nil}
	if p.More {
		p.Token = next.token()
	}
	if isTree {
		p.Order = objstore.TreeOrder
	}
	for _, e := range entries {
		switch {
		case e.Key <= q.After && !e.Folder:
		case e.isPrefix:
			p.Prefixes = append(p.Prefixes, e.Key)
		default:
			p.Objects = append(p.Objects, e.Object)
		}
	}
	return p, next, nil
}

func (b *bucket) listOptions(ctx context.Context, q objstore.Query, at cursor, most int32) (container.ListBlobsHierarchyOptions, error) {
	options := container.ListBlobsHierarchyOptions{
		Include: container.ListBlobsInclude{Metadata: true}, Prefix: optional(q.Prefix), Marker: optional(at.marker), MaxResults: &most,
	}
	if at.from == "" {
		return options, nil
	}
	isTree, err := b.isHierarchical(ctx)
	if !isTree {
		options.StartFrom = optional(strings.TrimRight(at.from, "\x00"+objstore.LastChar))
	} else if at.marker == "" && q.Delimited {
		options.Marker, options.MaxResults = optional(b.markerBefore(q.Prefix, at.from)), &b.PageSize
	}
	return options, err
}

// A hierarchical account takes a start as a path, and OneLake answers one with nothing. So a listing is resumed
// there by the marker of an earlier page.

// maxMarkers bounds those that are remembered.
const maxMarkers = 4096

// markedPage is what a marker has led to. The marker skips all before first, also what was added since.
type markedPage struct{ prefix, first, marker string }

func (b *bucket) noteMarker(prefix, marker string, entries []entry) {
	if marker != "" && len(entries) > 0 {
		first := slices.MinFunc(entries, func(a, b entry) int { return compareUTF16(a.name, b.name) })
		b.markers.Add(markedPage{prefix, first.name, marker}, struct{}{})
	}
}

// markerBefore returns the last known marker that skips nothing from a name on; "" if there is none.
func (b *bucket) markerBefore(prefix, name string) string {
	var best markedPage
	for _, p := range b.markers.Keys() {
		if p.prefix == prefix && compareUTF16(best.first, p.first) <= 0 && compareUTF16(p.first, name) <= 0 {
			best = p
		}
	}
	return best.marker
}

// listed is a page of the server.
type listed struct {
	entries []entry
	marker  string // of the next page
	now     time.Time
}

func (b *bucket) listBlobs(ctx context.Context, options container.ListBlobsHierarchyOptions, delimited bool) (got listed, _ error) {
	segment, response, err := call(ctx, b.http.Retry, nil, func(ctx context.Context) (container.BlobHierarchyListSegment, error) { //nolint:bodyclose // the SDK has
		if !delimited {
			answer, err := b.container.NewListBlobsFlatPager(new(container.ListBlobsFlatOptions(options))).NextPage(ctx)
			got.marker = value(answer.NextMarker)
			return container.BlobHierarchyListSegment{BlobItems: value(answer.Segment).BlobItems}, checkResult(answer.Segment != nil, err)
		}
		answer, err := b.container.NewListBlobsHierarchyPager("/", &options).NextPage(ctx)
		got.marker = value(answer.NextMarker)
		return value(answer.Segment), checkResult(answer.Segment != nil, err)
	})
	if err != nil {
		return got, err
	}
	got.now = b.http.ServerTime(response.Header)
	for _, item := range segment.BlobItems {
		if value(item.Properties).ResourceType != nil {
			b.namespace.Store(hierarchical)
		}
		got.entries = append(got.entries, entry{Object: objectOf(item), name: value(item.Name)})
	}
	for _, dir := range segment.BlobPrefixes {
		got.entries = append(got.entries, entry{Key: value(dir.Name), name: value(dir.Name), isPrefix: true})
	}
	return got, nil
}

// nameDirectories makes common prefixes of the directories of a hierarchical account, which orders them without their slashes.
func (l *listed) nameDirectories() {
	for i, e := range l.entries {
		if name := strings.TrimSuffix(e.name, "/"); e.isPrefix || e.Folder {
			l.entries[i] = entry{Key: name + "/", name: name, isPrefix: true}
		}
	}
}

func objectOf(item *container.BlobItem) objstore.Object {
	has := value(item.Properties)
	o := objstore.Object{Key: value(item.Name), ETag: string(value(has.ETag)), Size: -1, Modified: value(has.LastModified)}
	if has.ContentLength != nil {
		o.Size = *has.ContentLength
	}
	o.Class = classOf(string(value(has.AccessTier)), value(has.AccessTierInferred))
	o.Folder, o.HoldsLink = o.Size <= 0 && isSet(item.Metadata, folderMetadata), holdsLink(item.Metadata)
	return o
}

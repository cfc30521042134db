package gcsfs

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// In a bucket with a hierarchical namespace every directory is a folder, which is no object and outlasts the objects
// in it. That of an empty directory stands in for its mark.

// folderTag is the version of a mark that is only a folder.
const folderTag = "folder"

// layout is what is known of the bucket's namespace.
type layout struct {
	Namespace struct {
		Enabled bool `json:"enabled"`
	} `json:"hierarchicalNamespace"`

	refused time.Time // when the request for it was refused, as by an emulator
}

// layoutPause is for how long a bucket that does not tell counts as flat.
const layoutPause = time.Minute

// isHierarchical asks the bucket once, which needs only the right to list the store.
func (b *bucket) isHierarchical(ctx context.Context) (bool, error) {
	l := b.layout.Load()
	if l != nil && (l.refused.IsZero() || b.Now().Sub(l.refused) < layoutPause) {
		return l.Namespace.Enabled, nil
	}
	l = &layout{}
	_, err := b.call(ctx, b.http.Retry, request{method: http.MethodGet, path: b.path() + "/storageLayout", query: url.Values{"prefix": {b.Prefix}}}, l)
	if r, ok := errors.AsType[*objhttp.Refusal](err); ok && r.Status/100 == 4 && !errors.Is(err, errs.Throttled) {
		l.refused = b.Now()
	} else if err != nil {
		return false, err
	}
	b.layout.Store(l)
	return l.Namespace.Enabled, nil
}

func (b *bucket) folderPath(key string) string { return b.path() + "/folders/" + escape(key) }

// addFolder shows the folder of an empty directory as its mark.
func (b *bucket) addFolder(ctx context.Context, q objstore.Query, p *objstore.Page) error {
	if !p.IsEmptyDir(q) {
		return nil
	}
	var folder struct {
		Created time.Time `json:"createTime"`
	}
	_, err := b.call(ctx, b.http.Retry, request{method: http.MethodGet, path: b.folderPath(q.Prefix), operation: ufs.OpHead}, &folder)
	if err == nil {
		p.Objects = []objstore.Object{{Key: q.Prefix, ETag: folderTag, Modified: folder.Created}}
	} else if errors.Is(err, errs.NotFound) || errors.Is(err, errs.Permission) {
		return nil
	}
	return err
}

// deleteFolder does nothing in a flat bucket.
func (b *bucket) deleteFolder(ctx context.Context, key string) error {
	if is, err := b.isHierarchical(ctx); !is {
		return err
	}
	_, err := b.call(ctx, b.http.Attempt, request{method: http.MethodDelete, path: b.folderPath(key), operation: ufs.OpDelete}, nil)
	if r, ok := errors.AsType[*objhttp.Refusal](err); ok && (r.Status == http.StatusConflict || r.Status == http.StatusPreconditionFailed) {
		return errs.E(errs.NotEmpty, "", "", r)
	}
	return err
}

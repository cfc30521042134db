package azurefs

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// In a hierarchical account each file has an ACL, which a write through the Blob service resets to the default of its
// directory. The Data Lake service can rename a file and set its ACL. Its own SDK is not used, since that
// changes names with a "?" or with a space at their end.

const (
	aclHeader          = "X-Ms-Acl"
	renameSourceHeader = "X-Ms-Rename-Source"
)

// askDataLake makes a request without a body of the Data Lake service.
func (b *bucket) askDataLake(ctx context.Context, try objhttp.Attempts, method, key, query string, h http.Header) (objstore.Written, error) {
	x := &exchange{header: h, rewrite: func(r *http.Request) {
		r.Method, r.URL.RawQuery = method, query
		r.URL.Host = strings.Replace(r.URL.Host, ".blob.", ".dfs.", 1)
		r.URL.RawPath, r.Host = "", r.URL.Host
	}}
	_, err := send(ctx, try, x, func(ctx context.Context) (blob.GetPropertiesResponse, error) {
		return b.blob(key).GetProperties(ctx, nil)
	})
	if err != nil {
		return objstore.Written{}, err
	}
	return b.written(x.response), nil
}

// HasACLs implements objstore.ACLKeeper.
func (b *bucket) HasACLs(context.Context) bool { return b.namespace.Load() != flat }

// Move implements objstore.ACLKeeper.
func (b *bucket) Move(ctx context.Context, from, to string, onFrom, onTo objstore.Condition) error {
	h := http.Header{renameSourceHeader: {(&url.URL{Path: "/" + b.name + "/" + from}).EscapedPath()}}
	require(h, sourcePrefix, onFrom)
	require(h, "", onTo)
	_, err := b.askDataLake(ctx, b.http.Attempt, http.MethodPut, to, "mode=legacy", h)
	if r, ok := errors.AsType[*objhttp.Refusal](err); !ok || r.Code != "RenameDestinationParentPathNotFound" {
		return err
	}
	_, err = b.askDataLake(ctx, b.http.Retry, http.MethodPut, path.Dir(to), "resource=directory", http.Header{"If-None-Match": {"*"}})
	if err == nil || errors.Is(err, errs.Stale) {
		_, err = b.askDataLake(ctx, b.http.Attempt, http.MethodPut, to, "mode=legacy", h)
	}
	return err
}

// SetACL implements objstore.ACLKeeper. It needs no further right where the file has that ACL by default.
func (b *bucket) SetACL(ctx context.Context, key, tag, acl string) (string, error) {
	head, err := b.Head(ctx, key, objstore.HeadOptions{})
	if err != nil || head.Tag() != tag || head.Header.Get(objstore.ACLHeader) == acl {
		return tag, err
	}
	return b.setACL(ctx, key, tag, acl)
}

// CheckACL implements objstore.ACLKeeper on a hidden file in the same directory, until that has once succeeded.
func (b *bucket) CheckACL(ctx context.Context, key, acl string) error {
	if b.setsACLs.Load() {
		return nil
	}
	dir, _ := path.Split(key)
	key = dir + ufs.TempPrefix + rand.Text()
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), objstore.CleanupTimeout)
		defer cancel()
		_ = b.Delete(ctx, key, objstore.Condition{}) // what is left is empty and hidden
	}()
	err := b.Repeat(ctx, func() error {
		_, err := b.Put(ctx, key, io.NewSectionReader(strings.NewReader(""), 0, 0), nil, objstore.Condition{})
		return err
	}, nil)
	if err != nil {
		return err
	}
	if _, err = b.setACL(ctx, key, "", acl); err != nil {
		if head, _ := b.Head(ctx, key, objstore.HeadOptions{}); head.Header.Get(objstore.ACLHeader) == acl {
			return nil
		}
	}
	return err
}

func (b *bucket) setACL(ctx context.Context, key, tag, acl string) (string, error) {
	h := http.Header{aclHeader: {acl}}
	require(h, "", objstore.Condition{Tag: tag})
	w, err := b.askDataLake(ctx, b.http.Retry, http.MethodPatch, key, "action=setAccessControl", h)
	b.setsACLs.Store(err == nil)
	if changed, ok := objstore.StrongTag(w.ETag); ok {
		tag = changed
	}
	return tag, err
}

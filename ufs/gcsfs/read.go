package gcsfs

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

func generation(id string) url.Values {
	if id == "" {
		return url.Values{}
	}
	return url.Values{"generation": {id}}
}

// Head implements objstore.Bucket.
func (b *bucket) Head(ctx context.Context, key string, opts objstore.HeadOptions) (objstore.Head, error) {
	var o object
	query := generation(opts.VersionID)
	query.Set("projection", "full") // with the ACL, if the credentials may see it
	h, err := b.call(ctx, b.http.Retry, request{method: http.MethodGet, path: b.pathOf(key), query: query, operation: ufs.OpHead}, &o)
	if err != nil {
		return objstore.Head{}, err
	} else if o.Name != key || o.Generation == "" || o.Size == nil {
		return objstore.Head{}, errs.E(errs.Unavailable, "", "", objstore.ErrNoResult)
	}
	if shown := len(o.ACL) > 0; shown || b.showsACLs.Load() == nil {
		b.showsACLs.Store(&shown)
	}
	head := objstore.Head{Object: o.described(), Header: o.properties(), Now: b.http.ServerTime(h)}
	head.Header.Set("Date", head.Now.UTC().Format(http.TimeFormat))
	return head, nil
}

// HasACLs implements objstore.ACLHolder.
func (b *bucket) HasACLs(context.Context) bool {
	shown := b.showsACLs.Load()
	return shown == nil || *shown
}

// Get implements objstore.Bucket. Its response has headers that the object has not, so it brings no metadata.
func (b *bucket) Get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	body, err := b.get(ctx, key, obj, e)
	if _, refused := errors.AsType[*objhttp.Refusal](err); errors.Is(err, errs.Stale) && !refused && obj.VersionID == "" {
		// A cache of public objects may have answered with an older generation.
		obj.VersionID = obj.Tag
		if exact, again := b.get(ctx, key, obj, e); !errors.Is(again, errs.NotFound) {
			return exact, again
		}
	}
	return body, err
}

func (b *bucket) get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	r := request{
		method: http.MethodGet, path: "/" + b.name + "/" + strings.ReplaceAll(escape(key), "%2F", "/"), query: generation(obj.VersionID), operation: ufs.OpGet,
		// Without gzip, the server would decompress an object that is stored so.
		header: http.Header{"Range": {objstore.ByteRange(e)}, "Accept-Encoding": {"gzip"}, "X-Goog-If-Generation-Match": {obj.Tag}},
	}
	var response *http.Response
	if err := b.http.Retry(ctx, func() (err error) {
		response, err = b.send(ctx, r) //nolint:bodyclose // by Accept or its caller
		return err
	}); err != nil {
		return nil, err
	}
	answer := objstore.AnswerOf(response, false)
	answer.ETag, obj.Metadata = response.Header.Get("X-Goog-Generation"), nil
	if answer.ETag == "" {
		return nil, errors.Join(errs.E(errs.Unavailable, "", "", objstore.ErrNoResult), response.Body.Close())
	}
	return b.Accept(answer, response.Body, obj, e)
}

// List implements objstore.Bucket.
func (b *bucket) List(ctx context.Context, q objstore.Query) (*objstore.Page, error) {
	query := url.Values{
		"prefix": {q.Prefix}, "maxResults": {strconv.Itoa(int(q.Most))}, "prettyPrint": {"false"},
		"fields": {"kind,nextPageToken,prefixes,items(name,generation,size,timeCreated,storageClass,metadata)"},
	}
	hasFolders, err := b.isHierarchical(ctx)
	if err != nil {
		return nil, err
	}
	if q.Delimited {
		query.Set("delimiter", "/")
	}
	if q.Delimited && hasFolders {
		query.Set("includeFoldersAsPrefixes", "true")
	}
	if q.After != "" { // the start is inclusive, and this sorts right behind it among names that can be read
		query.Set("startOffset", q.After+"\x01")
	}
	if q.Token != "" {
		query.Set("pageToken", q.Token)
	}
	var answer struct {
		Kind     string   `json:"kind"`
		Token    string   `json:"nextPageToken"`
		Prefixes []string `json:"prefixes"`
		Items    []object `json:"items"`
	}
	h, err := b.call(ctx, b.http.Retry, request{method: http.MethodGet, path: b.path() + "/o", query: query, operation: ufs.OpList}, &answer)
	if err != nil {
		return nil, err
	} else if answer.Kind != "storage#objects" {
		return nil, errs.E(errs.Unavailable, "", "", objstore.ErrNoResult)
	}
	answer.Prefixes = slices.DeleteFunc(answer.Prefixes, func(dir string) bool { return dir == q.Prefix }) // its own folder
	slices.Sort(answer.Prefixes)
	p := &objstore.Page{Prefixes: answer.Prefixes, Token: answer.Token, More: answer.Token != "", Now: b.http.ServerTime(h)}
	for i := range answer.Items {
		p.Objects = append(p.Objects, answer.Items[i].described())
	}
	if !hasFolders {
		return p, nil
	}
	p.Order = objstore.FolderOrder
	return p, b.addFolder(ctx, q, p)
}

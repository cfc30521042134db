package gcsfs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

const (
	maxSources     = 32 // of one compose
	composesAtOnce = 8
)

// source is an object to compose.
type source struct {
	Name string `json:"name"`
}

// partPrefix returns what the keys of an upload's parts begin with.
func (b *bucket) partPrefix(u objstore.Upload) string { return b.Key(ufs.TempPrefix + u.ID + "-") }

// Begin implements objstore.Bucket without a request.
func (*bucket) Begin(context.Context, string, http.Header, bool) (string, error) {
	return rand.Text(), nil
}

// PutPart implements objstore.Bucket. The receipt ends the part's key. It is new each time, so that a
// late request replaces no part.
func (b *bucket) PutPart(ctx context.Context, u objstore.Upload, number int, body *io.SectionReader) (receipt string, err error) {
	err = b.Repeat(ctx, func() error {
		receipt = fmt.Sprintf("%d-%.8s", number, rand.Text())
		w, err := b.Put(ctx, b.partPrefix(u)+receipt, body, nil, objstore.Condition{Absent: true})
		if err == nil && w.ETag == "" {
			return objstore.ErrNoResult
		}
		return err
	}, nil)
	return receipt, err
}

// CopyPart implements objstore.Bucket.
func (*bucket) CopyPart(context.Context, objstore.Upload, int, objstore.Object, block.Extent, objstore.Condition) (string, error) {
	return "", errs.Errorf(errs.Unsupported, "Cloud Storage copies no ranges")
}

// Complete implements objstore.Bucket.
func (b *bucket) Complete(ctx context.Context, u objstore.Upload, receipts []string, _ int64, properties http.Header, c objstore.Condition) (w objstore.Written, err error) {
	o, err := newObject(u.Key, properties)
	if err != nil {
		return w, err
	}
	sources := make([]source, len(receipts))
	for i, receipt := range receipts {
		sources[i].Name = b.partPrefix(u) + receipt
	}
	for len(sources) > maxSources && err == nil {
		sources, err = b.join(ctx, u, sources)
	}
	if err == nil {
		w, err = b.compose(ctx, b.http.Attempt, o, sources, c)
	}
	if errors.Is(err, errs.NotFound) {
		err = objstore.UploadLost(errors.New("a part is gone"))
	}
	return w, err
}

// join composes each maxSources of the sources into one.
func (b *bucket) join(ctx context.Context, u objstore.Upload, sources []source) ([]source, error) {
	var joined []source
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(composesAtOnce)
	for group := range slices.Chunk(sources, maxSources) {
		o := &object{Name: b.partPrefix(u) + rand.Text(), Type: anyType}
		joined = append(joined, source{o.Name})
		all.Go(func() error {
			_, err := b.compose(ctx, b.http.Retry, o, group, objstore.Condition{})
			return err
		})
	}
	return joined, all.Wait()
}

func (b *bucket) compose(ctx context.Context, try objhttp.Attempts, o *object, sources []source, c objstore.Condition) (objstore.Written, error) {
	var made object
	h, err := b.call(ctx, try, request{
		method: http.MethodPost, path: b.pathOf(o.Name) + "/compose", query: require(o.keyAs("kmsKeyName"), ifGeneration, c), operation: ufs.OpUpload,
		// Soft delete does not keep sources that are deleted so. Those of a join stay, for a repeated completion.
		document: map[string]any{"destination": o, "sourceObjects": sources, "deleteSourceObjects": !ufs.IsTemp(o.Name)},
	}, &made)
	return b.written(&made, h), err
}

// Abort implements objstore.Bucket.
func (b *bucket) Abort(ctx context.Context, u objstore.Upload) error {
	for q := (objstore.Query{Prefix: b.partPrefix(u), Most: b.PageSize}); ; {
		p, err := b.List(ctx, q)
		if err != nil {
			return err
		}
		failures := slices.DeleteFunc(b.DeleteEach(ctx, b, p.Objects), objstore.IsConflict)
		if err := cmp.Or(failures...); err != nil || !p.More || p.Token == q.Token {
			return err
		}
		q.Token = p.Token
	}
}

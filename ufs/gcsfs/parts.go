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
	"strings"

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
// late request replaces no part. Parts are in the standard class, which bills no minimum duration.
func (b *bucket) PutPart(ctx context.Context, u objstore.Upload, number int, body *io.SectionReader) (receipt string, err error) {
	err = b.Repeat(ctx, func() error {
		receipt = fmt.Sprintf("%d-%.8s", number, rand.Text())
		w, err := b.Put(ctx, b.partPrefix(u)+receipt, body, http.Header{objstore.ClassHeader: {standard}}, objstore.Condition{Absent: true})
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
		w, err = b.assemble(ctx, u, o, sources, c)
	}
	if errors.Is(err, errs.NotFound) {
		err = objstore.UploadLost(errors.New("a part is gone"))
	}
	return w, err
}

// assemble makes an object of at most maxSources. A compose keeps their class, so a cold object is a rewrite of it.
func (b *bucket) assemble(ctx context.Context, u objstore.Upload, o *object, sources []source, c objstore.Condition) (w objstore.Written, err error) {
	if o.Class == "" {
		o.Class, err = b.classOfBucket(ctx, u)
	}
	if err != nil {
		return w, err
	} else if !isCold(o.Class) {
		o.Class = standard
		return b.compose(ctx, b.http.Attempt, o, sources, c)
	}
	if sources, err = b.join(ctx, u, sources); err != nil {
		return w, err
	}
	return b.rewrite(ctx, sources[0].Name, o, objstore.Condition{}, c)
}

// classOfBucket returns the default class. The roles for objects may not ask for it, but see it in a part without bytes.
func (b *bucket) classOfBucket(ctx context.Context, u objstore.Upload) (string, error) {
	if known := b.defaultClass.Load(); known != nil {
		return *known, nil
	}
	probe := &object{Name: b.partPrefix(u) + rand.Text(), Type: anyType}
	made, _, err := b.put(ctx, probe, io.NewSectionReader(strings.NewReader(""), 0, 0), objstore.Condition{})
	if err == nil {
		b.defaultClass.Store(&made.Class)
	}
	return made.Class, err
}

// join composes each maxSources of the sources into one.
func (b *bucket) join(ctx context.Context, u objstore.Upload, sources []source) ([]source, error) {
	var joined []source
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(composesAtOnce)
	for group := range slices.Chunk(sources, maxSources) {
		o := &object{Name: b.partPrefix(u) + rand.Text(), Type: anyType, Class: standard}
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

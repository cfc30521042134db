package s3fs

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"millrace/internal/errs"
	"millrace/ufs/internal/objstore"
)

// In a bucket that has or had versioning, MinIO lists a common prefix for as long as any
// version lies below it, even if all its objects are deleted. Listings without a delimiter
// are right, so there they decide whether a directory exists.

const (
	// unversionedTTL is how long a bucket is believed to have no versioning. One that has
	// cannot lose it.
	unversionedTTL = time.Minute
	// prefixesAtOnce bounds the common prefixes of a page that are checked at a time.
	prefixesAtOnce = 16
)

// versioning is what is known of a bucket's versioning.
type versioning struct {
	on    bool
	asked time.Time
}

// mayListDeleted reports whether common prefixes of p may have no object below them.
func (b *bucket) mayListDeleted(ctx context.Context, p *page) (bool, error) {
	if p.vendor != minIO || len(p.Prefixes) == 0 {
		return false, nil
	}
	now := b.Now()
	if v := b.versioning.Load(); v != nil && (v.on || now.Sub(v.asked) < unversionedTTL) {
		return v.on, nil
	}
	on, err := b.hasVersions(ctx)
	if err != nil && !b.refuses(ctx, err) {
		return false, err
	}
	on = on || err != nil
	b.versioning.Store(&versioning{on: on, asked: now})
	return on, nil
}

// hasVersions asks for the bucket's versioning. Keys that may not do so, but may list, decide
// by the first page of versions.
func (b *bucket) hasVersions(ctx context.Context) (bool, error) {
	config, err := b.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &b.name})
	if err == nil {
		return config.Status != "", nil
	}
	if !b.refuses(ctx, err) {
		return false, err
	}
	out, err := b.client.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{Bucket: &b.name, Prefix: &b.Prefix, EncodingType: types.EncodingTypeUrl})
	if err != nil {
		return false, err
	}
	return len(out.DeleteMarkers) > 0 || slices.ContainsFunc(out.Versions, func(v types.ObjectVersion) bool {
		id := aws.ToString(v.VersionId)
		return id != "" && id != "null"
	}), nil
}

// refuses reports whether an error of the SDK says that the request is not allowed or not known.
func (b *bucket) refuses(ctx context.Context, raw error) bool {
	status, _ := statusOf(raw)
	return status == http.StatusNotImplemented || errors.Is(b.fail(ctx, raw), errs.Permission)
}

// dropDeleted takes the common prefixes without objects out of p, a page of the keys that
// begin with prefix.
func (b *bucket) dropDeleted(ctx context.Context, prefix string, p *page) error {
	if may, err := b.mayListDeleted(ctx, p); !may {
		return err
	}
	// One page without a delimiter decides on all prefixes up to its last key.
	in := b.listInput(objstore.Query{Prefix: prefix, After: strings.TrimSuffix(p.Prefixes[0], "/"), Most: b.PageSize})
	flat := &page{More: true}
	if len(p.Prefixes) > 1 {
		if first, err := b.listNames(ctx, in); err == nil {
			flat = first
		} else if !b.refuses(ctx, err) {
			return err
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(prefixesAtOnce)
	for dir := range p.Dirs {
		g.Go(func() (err error) {
			found, known := flat.Holds(*dir)
			if !known {
				found, err = b.hasObjects(ctx, *dir)
			}
			if !found {
				*dir = ""
			}
			return err
		})
	}
	err := g.Wait()
	p.Prefixes = slices.DeleteFunc(p.Prefixes, func(dir string) bool { return dir == "" })
	return err
}

// hasObjects reports whether an object lies below a common prefix. With keys that may
// list only with a delimiter, the prefix is believed.
func (b *bucket) hasObjects(ctx context.Context, prefix string) (bool, error) {
	found, err := objstore.HasKeys(ctx, b, prefix, false)
	if errors.Is(err, errs.Permission) || errors.Is(err, errs.Unsupported) {
		return true, nil
	}
	return found, err
}

// listAny asks for a page that tells whether there is an entry.
func (b *bucket) listAny(ctx context.Context, in *s3.ListObjectsV2Input) (*page, error) {
	p, err := b.listPage(ctx, in)
	if err != nil || len(p.Objects) > 0 || in.Delimiter == nil || *in.Prefix == b.Prefix {
		return p, err
	}
	if may, err := b.mayListDeleted(ctx, p); !may {
		return p, err
	}
	found, err := b.hasObjects(ctx, *in.Prefix)
	if !found {
		p.Prefixes, p.More = nil, false
	}
	return p, err
}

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
func (s *Store) mayListDeleted(ctx context.Context, p *page) (bool, error) {
	if p.vendor != minIO || len(p.prefixes) == 0 {
		return false, nil
	}
	now := s.now()
	if v := s.versioning.Load(); v != nil && (v.on || now.Sub(v.asked) < unversionedTTL) {
		return v.on, nil
	}
	on, err := s.hasVersions(ctx)
	if err != nil && !s.refuses(ctx, err) {
		return false, err
	}
	on = on || err != nil
	s.versioning.Store(&versioning{on: on, asked: now})
	return on, nil
}

// hasVersions asks for the bucket's versioning. Keys that may not do so, but may list, decide
// by the first page of versions.
func (s *Store) hasVersions(ctx context.Context) (bool, error) {
	config, err := s.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &s.bucket})
	if err == nil {
		return config.Status != "", nil
	}
	if !s.refuses(ctx, err) {
		return false, err
	}
	out, err := s.client.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{Bucket: &s.bucket, Prefix: &s.prefix, EncodingType: types.EncodingTypeUrl})
	if err != nil {
		return false, err
	}
	return len(out.DeleteMarkers) > 0 || slices.ContainsFunc(out.Versions, func(v types.ObjectVersion) bool {
		id := aws.ToString(v.VersionId)
		return id != "" && id != "null"
	}), nil
}

// refuses reports whether an error of the SDK says that the request is not allowed or not known.
func (s *Store) refuses(ctx context.Context, raw error) bool {
	status, _ := statusOf(raw)
	return status == http.StatusNotImplemented || errors.Is(s.fail(ctx, "list", "", raw), errs.Permission)
}

// dropDeleted takes the common prefixes without objects out of p, a page of the keys that
// begin with prefix.
func (s *Store) dropDeleted(ctx context.Context, prefix string, p *page) error {
	if may, err := s.mayListDeleted(ctx, p); !may {
		return err
	}
	// One page without a delimiter decides on all prefixes up to its last key.
	in := s.listInput(prefix, "", s.pageSize)
	in.StartAfter = aws.String(strings.TrimSuffix(p.prefixes[0], "/"))
	flat := &page{more: true}
	if len(p.prefixes) > 1 {
		if first, err := s.listNames(ctx, in); err == nil {
			flat = first
		} else if !s.refuses(ctx, err) {
			return err
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(prefixesAtOnce)
	for dir := range p.dirs {
		g.Go(func() (err error) {
			found, known := flat.holds(*dir)
			if !known {
				found, err = s.hasObjects(ctx, *dir)
			}
			if !found {
				*dir = ""
			}
			return err
		})
	}
	err := g.Wait()
	p.prefixes = slices.DeleteFunc(p.prefixes, func(dir string) bool { return dir == "" })
	return err
}

// hasObjects reports whether an object lies below a common prefix. With keys that may
// list only with a delimiter, the prefix is believed.
func (s *Store) hasObjects(ctx context.Context, prefix string) (bool, error) {
	p, err := s.firstKey(ctx, prefix, "")
	if err != nil && s.refuses(ctx, err) {
		return true, nil
	}
	return err == nil && len(p.objects) > 0, err
}

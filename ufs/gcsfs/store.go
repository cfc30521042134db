package gcsfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

type store struct {
	*objstore.Store

	bucket *bucket
}

// bucket makes the requests.
type bucket struct {
	*objstore.Config

	name   string
	payer  string // the project that pays for requests, if the bucket's does not
	http   *objhttp.Client
	access *access // nil: anonymous

	// These are nil until they are known.
	layout       atomic.Pointer[layout]
	defaultClass atomic.Pointer[string]
	showsACLs    atomic.Pointer[bool] // whether any object has shown one
}

// Open makes the store of cfg.URI, gs://BUCKET[/PREFIX].
func Open(_ context.Context, cfg ufs.Config) (ufs.Store, error) {
	kind := ufskind.GCS()
	if err := ufs.CheckOptions(cfg, ufskind.Keys(kind.Options())...); err != nil {
		return nil, err
	}
	name, prefix := ufskind.Split(cfg.URI)
	shared, err := objstore.NewConfig(cfg, kind.Scheme+"://"+name, prefix)
	if err != nil {
		return nil, err
	}
	shared.MaxMetadata, shared.LateProperties, shared.PartsStay = 8<<10, true, true
	b := &bucket{Config: shared, name: name, payer: cfg.Options["user_project"]}
	if err := b.configure(cfg); err != nil {
		return nil, errs.E(errs.Invalid, "open under-store", cfg.URI, err)
	}
	return &store{objstore.New(shared, b), b}, nil
}

func (b *bucket) configure(cfg ufs.Config) (err error) {
	if !regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{2,221}$`).MatchString(b.name) {
		return errors.New("a bucket's name has at least 3 lower-case letters, digits, dots, hyphens and underscores: want gs://BUCKET[/PREFIX]")
	}
	emulator := os.Getenv("STORAGE_EMULATOR_HOST") //nolint:forbidigo // as Google's own libraries do
	if cfg.Options["endpoint"] != "" {
		emulator = ""
	} else if emulator != "" && !strings.Contains(emulator, "://") {
		emulator = "http://" + emulator
	}
	b.Endpoint = strings.TrimRight(cmp.Or(cfg.Options["endpoint"], emulator, "https://storage.googleapis.com"), "/")
	if err := objhttp.CheckEndpoint(b.Endpoint); err != nil {
		return fmt.Errorf("endpoint: %w", err)
	}
	if b.access, err = findAccess(cfg.Options, emulator != "", func() time.Time { return b.Now() }); err != nil {
		return err
	}
	if b.access != nil && !objhttp.KeepsSecrets(b.Endpoint) {
		return fmt.Errorf("a token is sent over https only, not to %s", b.Endpoint)
	}
	b.http, err = objhttp.NewClient(cfg, b.Config, operationOf)
	return err
}

// Ready returns when there is a token; see ufs.Ready.
func (s *store) Ready(ctx context.Context) error {
	return s.bucket.Fail("open under-store", "", s.bucket.access.authorize(ctx, http.Header{}))
}

// Locations names a path by its endpoint; see ufs.Locations.
func (s *store) Locations(path string) []string { return s.bucket.Locations(s.bucket.name, path) }

// Close implements ufs.Store.
func (s *store) Close() error { return s.bucket.http.Close() }

var _ ufs.Versioner = (*store)(nil)

// CheckVersions implements ufs.Versioner.
func (s *store) CheckVersions(ctx context.Context) error {
	var found struct {
		Versioning struct {
			Enabled bool `json:"enabled"`
		} `json:"versioning"`
	}
	b := s.bucket
	if _, err := b.call(ctx, b.http.Retry, request{method: http.MethodGet, path: b.path(), query: url.Values{"fields": {"versioning"}}}, &found); err != nil {
		return b.Fail("read the versioning of", "", err)
	} else if !found.Versioning.Enabled {
		return errs.Errorf(errs.Unsupported, "the bucket keeps no versions")
	}
	return nil
}

// VersionIDs implements ufs.Versioner without a request.
func (*store) VersionIDs(context.Context, string) func(ufs.Info) (ufs.Object, error) {
	return func(file ufs.Info) (ufs.Object, error) {
		return ufs.Object{Path: file.Path, Tag: file.Tag, Length: file.Size, VersionID: file.Tag}, nil
	}
}

package s3fs

import (
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
)

// versionedBucket lists as MinIO does: keys that end in "/deleted" make common prefixes,
// but are in no listing themselves.
type versionedBucket struct {
	header    http.Header
	versioned bool
	refuses   bool // to tell its versioning
	extra     atomic.Int64
}

func (b *versionedBucket) open(t *testing.T, keys ...string) *Store {
	t.Helper()
	isDeleted := func(key string) bool { return strings.HasSuffix(key, "/deleted") }
	return fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
		maps.Copy(w.Header(), b.header)
		q := r.URL.Query()
		if r.Method == http.MethodGet && !q.Has("delimiter") {
			b.extra.Add(1)
		}
		switch {
		case q.Has("versioning") && b.refuses:
			answerError(w, http.StatusForbidden, "AccessDenied", "no")
		case q.Has("versioning") && b.versioned:
			w.Write([]byte("<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"))
		case q.Has("versioning"):
			w.Write([]byte("<VersioningConfiguration/>"))
		case q.Has("versions") && b.versioned:
			w.Write([]byte("<ListVersionsResult><DeleteMarker><Key>k</Key></DeleteMarker></ListVersionsResult>"))
		case q.Has("versions"):
			w.Write([]byte("<ListVersionsResult><Version><Key>k</Key><VersionId>null</VersionId></Version></ListVersionsResult>"))
		default:
			m := testenv.NewMemoryS3()
			m.SetBucket("bucket", testenv.NewKeys(slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
				return isDeleted(key) && (!q.Has("delimiter") || !strings.Contains(strings.TrimPrefix(key, q.Get("prefix")), "/"))
			})...))
			m.ServeHTTP(w, r)
		}
	})
}

func TestPrefixesOfDeletedObjectsAreNoDirectories(t *testing.T) {
	minio := http.Header{"Server": {"MinIO"}}
	for name, b := range map[string]*versionedBucket{
		"plain":          {header: minio},
		"behind a proxy": {header: http.Header{"Server": {"nginx"}, "X-Amz-Id-2": {strings.Repeat("d4", 32)}}},
		"keys to read":   {header: minio, refuses: true},
	} {
		b.versioned = true
		s := b.open(t, "a/deleted", "b/s/t/deleted", "c/a/deleted", "c/b/deleted", "c/z/1", "c/z/2", "c/z/3", "d/deleted", "e/1", "f/s/deleted", "g")
		for _, s.bucket.PageSize = range []int32{1, 2, 3, 1000} {
			for dir, want := range map[string][]string{"": {"c/", "e/", "g"}, "c": {"c/z/"}} {
				if diff := cmp.Diff(want, collectAll(t, s, dir, ufs.ListOptions{})); diff != "" {
					t.Errorf("%s, pages of %d: List(%q): %s", name, s.bucket.PageSize, dir, diff)
				}
			}
		}
		for dir, want := range map[string]error{"a": errs.NotFound, "b": errs.NotFound, "b/s": errs.NotFound, "c": nil} {
			_, statErr := s.Stat(t.Context(), dir)
			_, listErr := collect(t, s, dir, ufs.ListOptions{})
			if !errors.Is(statErr, want) || !errors.Is(listErr, want) {
				t.Errorf("%s: %s: Stat says %v and List %v, want %v", name, dir, statErr, listErr, want)
			}
		}
		s.bucket.Writable = true
		for dir, want := range map[string]error{"b": errs.NotFound, "c": errs.NotEmpty} {
			if err := s.Remove(t.Context(), ufs.Info{Path: dir, Type: ufs.Dir}, false); !errors.Is(err, want) {
				t.Errorf("%s: Remove(%q) = %v, want %v", name, dir, err, want)
			}
		}
	}
}

func TestOtherBucketsPayNothingForEachDirectory(t *testing.T) {
	minio := http.Header{"Server": {"MinIO"}}
	for want, b := range []*versionedBucket{{versioned: true}, {header: minio}, {header: minio, refuses: true}} {
		s := b.open(t, "a/s/1", "b/s/1", "c/s/1")
		for _, dir := range []string{"", "a", "b"} {
			collectAll(t, s, dir, ufs.ListOptions{})
			if _, err := s.Stat(t.Context(), dir); err != nil {
				t.Error(err)
			}
		}
		if got := b.extra.Load(); got != int64(want) {
			t.Errorf("%d additional requests, want %d", got, want)
		}
	}
}

func TestEmptyPageIsNoMissingDirectory(t *testing.T) {
	s := fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodHead:
			w.WriteHeader(http.StatusNotFound)
		case r.URL.Query().Has("continuation-token"):
			w.Write([]byte("<ListBucketResult><Contents><Key>d/f</Key><Size>1</Size></Contents></ListBucketResult>"))
		default:
			w.Write([]byte("<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>1</NextContinuationToken></ListBucketResult>"))
		}
	})
	if info, err := s.Stat(t.Context(), "d"); err != nil || info.Type != ufs.Dir {
		t.Errorf("got %+v, %v", info, err)
	}
}

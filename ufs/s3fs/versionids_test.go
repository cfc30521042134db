package s3fs

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/ufs"
)

func TestObjectsThatVersioningExcludesAreRefused(t *testing.T) {
	s := fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("versioning") {
			w.Write([]byte(`<VersioningConfiguration><Status>Enabled</Status><ExcludedPrefixes><Prefix>staging/</Prefix></ExcludedPrefixes>
				<ExcludedPrefixes><Prefix>*/_tmp</Prefix></ExcludedPrefixes></VersioningConfiguration>`))
			return
		}
		if strings.HasSuffix(r.URL.Path, "versioned") {
			w.Header().Set("X-Amz-Version-Id", "7")
		}
		w.Header().Set("ETag", `"tag"`)
		w.Header().Set("Content-Length", "1")
	})
	for path, want := range map[string]error{"staging/f": errs.Unsupported, "a/b/_tmp/f": errs.Unsupported, "staging/versioned": nil, "older/staging/f": nil} {
		if _, err := s.VersionIDs(t.Context(), path)(ufs.Info{Path: path}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", path, err, want)
		}
	}
}

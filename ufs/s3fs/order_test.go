package s3fs

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
)

func TestKeysOutOfOrder(t *testing.T) {
	listing := func(keys ...string) *Store {
		return fakeStore(t, nil, func(w http.ResponseWriter, _ *http.Request) {
			const between = "</Key><Size>1</Size></Contents><Contents><Key>"
			w.Write([]byte("<ListBucketResult><Contents><Key>" + strings.Join(keys, between) + "</Key><Size>1</Size></Contents></ListBucketResult>"))
		})
	}
	s := listing("b", "a")
	// Whoever took b and went on behind it would never see a.
	for info, err := range s.List(t.Context(), "", ufs.ListOptions{Ordered: true, Want: 1}) {
		if !errors.Is(err, errs.Unsupported) {
			t.Errorf("the first entry is %+v, %v", info, err)
		}
		break
	}
	silent := func(http.ResponseWriter, *http.Request) { t.Error("the name is enough") }
	express := openStore(t, ufs.Config{URI: "s3://b--use1-az4--x-s3", Options: setKeys(t, fakeEndpoint(t, silent))})
	for s, want := range map[*Store]error{s: errs.Unsupported, express: errs.Unsupported, listing("a.txt", "a/x"): nil, listing("a/x", "a.txt"): nil} {
		if err := ufs.CheckOrder(t.Context(), s); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", s.bucket.URI, err, want)
		}
	}
}

func TestServerListsNothingBehindThePrefix(t *testing.T) {
	m := testenv.NewMemoryS3()
	m.SetBucket("bucket", testenv.NewKeys("d/a", "d/b"))
	s := fakeStore(t, nil, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("start-after") == "d/" {
			w.Write([]byte("<ListBucketResult></ListBucketResult>"))
			return
		}
		m.ServeHTTP(w, r)
	})
	if got := collectAll(t, s, "d", ufs.ListOptions{Ordered: true, Want: 10}); len(got) != 2 {
		t.Errorf("got %q", got)
	}
}

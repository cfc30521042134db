package s3fs

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// TestPartsCost: a part of a list is as many requests as it has pages, each of which
// brings what is wanted and begins where the part does.
func TestPartsCost(t *testing.T) {
	keys := testenv.Keys{"d/"} // the mark of the directory itself takes no place
	for i := range 3000 {
		keys = append(keys, fmt.Sprintf("d/%04d", i))
		if i%1000 == 999 {
			keys = append(keys, fmt.Sprintf("d/%04dd/1", i), fmt.Sprintf("d/%04dd/2", i))
		}
	}
	m := testenv.NewMemoryS3()
	m.SetBucket("bucket", keys)
	var asked []string
	counted := &counts{}
	s := fakeStore(t, counted, func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		asked = append(asked, fmt.Sprintf("%s after %s", q.Get("max-keys"), strings.ReplaceAll(q.Get("start-after"), objstore.LastChar, "$")))
		m.ServeHTTP(w, r)
	})
	for _, tc := range []struct {
		opts  ufs.ListOptions
		pages int
		want  []string
	}{
		{ufs.ListOptions{Ordered: true, Want: 1000}, 3, []string{"1000 after d/", "1000 after d/0999", "1000 after d/1998"}},
		{ufs.ListOptions{Ordered: true, Want: 1001}, 2, []string{"1000 after d/", "1000 after d/", "1000 after d/0999d/$", "1000 after d/0999d/$"}},
		{ufs.ListOptions{Recursive: true, Want: 1000}, 2, []string{"1000 after d/", "1000 after d/0999"}},
		{ufs.ListOptions{Ordered: true, Want: 10}, 2, []string{"11 after d/", "11 after d/0009"}},
		{ufs.ListOptions{Want: 1}, 1, []string{"2 after "}},
		{ufs.ListOptions{Ordered: true, Prefix: "2", Want: 500}, 2, []string{"501 after ", "501 after d/2499"}},
	} {
		asked = nil
		for range tc.pages {
			n := 0
			for info, err := range s.List(t.Context(), "d", tc.opts) {
				if err != nil {
					t.Fatal(err)
				}
				if n++; n == tc.opts.Want {
					tc.opts.After = info.Key()
					break
				}
			}
		}
		if diff := cmp.Diff(tc.want, asked); diff != "" {
			t.Errorf("%+v: %s", tc.opts, diff)
		}
	}
	if n := counted.head.Load(); n > 0 {
		t.Errorf("%d HEADs", n)
	}
}

// TestPartBehindFile: a directory that has the name of a file is in no list, also where
// the file stands before the start.
func TestPartBehindFile(t *testing.T) {
	s := memoryStore(t, nil, testenv.NewKeys("a", "a-b", "a/1", "b", "b/1", "c!", "c/1"))
	all := []string{"a", "a-b", "!a/", "b", "!b/", "c!", "c/"}
	for i, after := range append([]string{""}, all...) {
		opts := ufs.ListOptions{Ordered: true, After: strings.TrimPrefix(after, "!")}
		if diff := cmp.Diff(all[i:], collectAll(t, s, "", opts)); diff != "" {
			t.Errorf("after %q: %s", after, diff)
		}
	}
}

package s3fs

import (
	"errors"
	"net/http"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
)

// collect returns the paths of a listing, directories with a slash.
func collect(t *testing.T, s *Store, dir string, opts ufs.ListOptions) ([]string, error) {
	t.Helper()
	got := []string{}
	for info, err := range s.List(t.Context(), dir, opts) {
		if err != nil {
			return got, err
		}
		p := info.Path
		if info.Type == ufs.Dir {
			p += "/"
		}
		got = append(got, p)
	}
	return got, nil
}

// collectAll is collect with what is left out at its place, behind an "!".
func collectAll(t *testing.T, s *Store, dir string, opts ufs.ListOptions) []string {
	t.Helper()
	got := []string{}
	opts.LeftOut = func(o ufs.LeftOut) {
		if !errors.Is(o.Err, errs.Unsupported) && !errors.Is(o.Err, errs.Permission) {
			t.Errorf("%q is left out for %v", o.Path, o.Err)
		}
		got = append(got, "!"+o.Path)
	}
	for info, err := range s.List(t.Context(), dir, opts) {
		if err != nil {
			t.Fatalf("List(%q, %v): %v", dir, opts.Recursive, err)
		}
		p := info.Path
		if info.Type == ufs.Dir {
			p += "/"
		}
		got = append(got, p)
	}
	return got
}

// withoutLeftOut returns what a list shows of what collectAll returned.
func withoutLeftOut(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(p string) bool { return p[0] == '!' })
}

// TestListOddKeys has keys that are no paths, keys that are both an object and
// a prefix, and the marks of directories, in a bucket that no file system could
// hold: each is listed, or told of as left out.
func TestListOddKeys(t *testing.T) {
	objects := map[string]string{
		// Empty objects with keys below them are directories.
		"a": "", "a-": "", "e": "", "e!": "", "e-/x": "", "e.f": "", "e/x": "", "mark/": "", "old_$folder$": "", "old/x": "x",
		"m/": "bytes", // which no file can show
	}
	for _, key := range []string{
		"//", "/lead", "a!", "a-/x", "a/.", "a/..", "a/../b", "a/./b", "a//b", "a/b", "a/b ", "a/b/c", "a0",
		"ctl\x01\x02", "only//x", "p", "p!", "p/q", "p/q/r", "x/y/z",
	} {
		objects[key] = "x"
	}
	objects["p/"] = "" // this directory is only marked, and p is a file
	for _, pageSize := range []int32{1, 2, 3, 5, 1000} {
		s := memoryStore(t, nil, testenv.NewObjects(objects))
		s.bucket.PageSize = pageSize
		for _, tc := range []struct {
			dir       string
			recursive bool
			after     string
			want      []string
		}{
			{"", false, "", []string{
				"!/", "a!", "a-/", "a/", "a0", "ctl\x01\x02", "e!", "e-/", "e.f", "e/", "m/", "mark/", "old/", "only/", "p", "p!", "!p/", "x/",
			}},
			{"a", false, "", []string{"!a/.", "!a/..", "!a/../", "!a/./", "!a//", "a/b", "a/b ", "!a/b/"}},
			{"m", false, "", []string{"!m/"}},
			{"m", true, "", []string{"!m/"}},
			{"mark", false, "", []string{}},
			{"only", false, "", []string{"!only//"}},
			{"x", false, "", []string{"x/y/"}},
			{"", true, "", []string{
				"!//", "!/lead", "a!", "a-/x", "!a/.", "!a/..", "!a/../b", "!a/./b", "!a//b", "a/b", "a/b ", "a/b/c", "a0", "ctl\x01\x02",
				"e!", "e-/x", "e.f", "e/x", "!m/", "old/x", "!only//x", "p", "p!", "p/q", "p/q/r", "x/y/z",
			}},
			{"", true, "a/b", []string{
				"a/b ", "a/b/c", "a0", "ctl\x01\x02",
				"e!", "e-/x", "e.f", "e/x", "!m/", "old/x", "!only//x", "p", "p!", "p/q", "p/q/r", "x/y/z",
			}},
			{"", true, "p/q", []string{"p/q/r", "x/y/z"}},
			{"p", true, "", []string{"p/q", "p/q/r"}},
			{"a", true, "a/b/c", []string{}},
		} {
			opts := ufs.ListOptions{Recursive: tc.recursive, After: tc.after}
			got := collectAll(t, s, tc.dir, opts)
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("pages of %d: List(%q, %v, after %q): %s", pageSize, tc.dir, tc.recursive, tc.after, diff)
			}
			silent, err := collect(t, s, tc.dir, opts)
			if diff := cmp.Diff(withoutLeftOut(got), silent); diff != "" || err != nil {
				t.Errorf("pages of %d: List(%q, %v) without LeftOut: %v %s", pageSize, tc.dir, tc.recursive, err, diff)
			}
		}
	}
}

func TestStatOfObjectAndPrefix(t *testing.T) {
	var c counts
	s := memoryStore(t, &c, testenv.NewKeys("p", "p/q"))
	info, err := s.Stat(t.Context(), "p")
	if err != nil || info.Type != ufs.File {
		t.Errorf("got %+v, %v", info, err)
	}
	if c.head.Load() != 1 || c.list.Load() != 0 {
		t.Errorf("%d HEAD and %d LIST for a file", c.head.Load(), c.list.Load())
	}
}

// TestListIgnoresDelimiter has a server that tells all that is below.
func TestListIgnoresDelimiter(t *testing.T) {
	s := fakeStore(t, nil, func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte("<ListBucketResult><Contents><Key>d/a/b</Key><Size>1</Size></Contents></ListBucketResult>"))
	})
	if got, err := collect(t, s, "d", ufs.ListOptions{}); !errors.Is(err, errs.Unsupported) {
		t.Errorf("%v, %v", got, err)
	}
}

// TestListLies has servers that break the protocol.
func TestListLies(t *testing.T) {
	const head = `<ListBucketResult>`
	object := func(key string) string {
		return "<Contents><Key>" + key + "</Key><ETag>&quot;t&quot;</ETag><Size>1</Size></Contents>"
	}
	for _, tc := range []struct {
		name, answer string
		want         errs.Kind
	}{
		{"out of order", head + object("d/b") + object("d/a"), errs.Unsupported},
		{"outside of the prefix", head + object("e/a"), errs.Unavailable},
		{"more without a token", head + object("d/a") + "<IsTruncated>true</IsTruncated>", errs.Unavailable},
		{"the same page again", head + object("d/a") + "<IsTruncated>true</IsTruncated><NextContinuationToken>x</NextContinuationToken>", errs.Unavailable},
		{"ignores the prefix", head + object("c") + object("d/a"), errs.Unavailable},
		{"no size", head + "<Contents><Key>d/a</Key></Contents>", errs.Unavailable},
		{"a size below 0", head + "<Contents><Key>d/a</Key><Size>-1</Size></Contents>", errs.Unavailable},
		{"no XML", "<html>", errs.Unavailable},
		{"ignores the prefix of special names", head + "<EncodingType>url</EncodingType>" + object("e/%41"), errs.Unavailable},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := fakeStore(t, nil, func(w http.ResponseWriter, _ *http.Request) {
				w.Write([]byte(tc.answer + "</ListBucketResult>"))
			})
			_, err := collect(t, s, "d", ufs.ListOptions{Recursive: true})
			if errs.KindOf(err) != tc.want || err == nil {
				t.Errorf("got %v, want %v", err, tc.want)
			}
		})
	}
}

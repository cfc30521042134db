package s3fs

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
)

// policy is what credentials may list.
type policy func(prefix, delimiter string) bool

// restrictedStore is a store whose credentials may read each object and list
// what the policy says. As S3 has it, they see 403 for objects that do not
// exist.
func restrictedStore(t *testing.T, uri string, may policy, keys testenv.KeySet) (*Store, *testenv.CountingProxy) {
	t.Helper()
	m := testenv.StartMemoryS3(t)
	m.SetBucket("bucket", keys)
	p := testenv.Proxy(t, m.Endpoint)
	p.Inject(func(r *http.Request, op string) testenv.Fault {
		q := r.URL.Query()
		switch {
		case op == testenv.OpList && !may(q.Get("prefix"), q.Get("delimiter")):
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		case op == testenv.OpHead:
			return testenv.Fault{Modify: func(resp *http.Response) {
				if resp.StatusCode == http.StatusNotFound {
					resp.StatusCode = http.StatusForbidden
				}
			}}
		}
		return testenv.Fault{}
	})
	return openStore(t, ufs.Config{URI: uri, Options: setKeys(t, p.Endpoint)}), p
}

// checkTypes sees that each path is what it should be: a type, or a kind of
// error.
func checkTypes(t *testing.T, s *Store, want map[string]any) {
	t.Helper()
	for path, w := range want {
		info, err := s.Stat(t.Context(), path)
		kind, fails := w.(errs.Kind)
		if fails && !errors.Is(err, kind) || !fails && (err != nil || info.Type != w) {
			t.Errorf("Stat(%q): %+v, %v, want %v", path, info, err, w)
		}
	}
}

// TestAllowedPrefix has credentials that may list one prefix, and see nothing
// above it.
func TestAllowedPrefix(t *testing.T) {
	may := func(prefix, _ string) bool { return strings.HasPrefix(prefix, "allowed/") }
	keys := testenv.NewObjects(map[string]string{
		"allowed/f": "x", "allowed/d/f": "x", "allowed/d/e/f": "x", "allowed/mark/": "", "allowed/empty": "", "secret/f": "x", "allowed": "",
	})
	s, _ := restrictedStore(t, "s3://bucket/allowed", may, keys)
	if diff := cmp.Diff([]string{"d/", "empty", "f", "mark/"}, collectAll(t, s, "", ufs.ListOptions{})); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{"d/e/f", "d/f", "empty", "f"}, collectAll(t, s, "", ufs.ListOptions{Recursive: true})); diff != "" {
		t.Error(diff)
	}
	checkTypes(t, s, map[string]any{
		"": ufs.Dir, "f": ufs.File, "d": ufs.Dir, "d/e": ufs.Dir, "d/e/f": ufs.File, "mark": ufs.Dir, "empty": ufs.File,
		"none": errs.NotFound, "d/none": errs.NotFound, "none/none": errs.NotFound, "f/none": errs.NotFound,
	})
	if _, err := collect(t, s, "none", ufs.ListOptions{}); !errors.Is(err, errs.NotFound) {
		t.Errorf("got %v", err)
	}
	if _, err := collect(t, s, "f", ufs.ListOptions{}); !errors.Is(err, errs.NotDir) {
		t.Errorf("got %v", err)
	}

	whole, _ := restrictedStore(t, "s3://bucket", may, keys)
	_, err := collect(t, whole, "", ufs.ListOptions{})
	if !errors.Is(err, errs.Permission) {
		t.Fatalf("got %v", err)
	}
	checkMessage(t, err, "s3://bucket", "bind one of these")
	checkTypes(t, whole, map[string]any{"allowed": ufs.Dir, "allowed/d": ufs.Dir, "allowed/d/f": ufs.File, "secret/f": ufs.File, "secret": errs.Permission})
}

// TestHomeDirectories has the policy that AWS documents for them: the list of
// the bucket and of home with a delimiter, and all below one's own.
func TestHomeDirectories(t *testing.T) {
	may := func(prefix, delimiter string) bool {
		return strings.HasPrefix(prefix, "home/me/") || (delimiter == "/" && (prefix == "" || prefix == "home/"))
	}
	s, p := restrictedStore(t, "s3://bucket", may, testenv.NewKeys(
		"a", "home/.x", "home/me/1", "home/me/2/3", "home/me-too", "home/other/1", "home/you/1", "z/1",
	))
	for _, tc := range []struct {
		dir, after string
		recursive  bool
		want       []string
	}{
		{"", "", false, []string{"a", "home/", "z/"}},
		{"home", "", false, []string{"home/.x", "home/me-too", "home/me/", "home/other/", "home/you/"}},
		{"", "", true, []string{"a", "home/.x", "home/me-too", "home/me/1", "home/me/2/3", "!home/other", "!home/you", "!z"}},
		{"", "home/me/1", true, []string{"home/me/2/3", "!home/other", "!home/you", "!z"}},
		{"", "home/other/1", true, []string{"!home/other", "!home/you", "!z"}},
		{"", "home/p", true, []string{"!home/you", "!z"}},
		{"home/me", "", true, []string{"home/me/1", "home/me/2/3"}},
	} {
		if diff := cmp.Diff(tc.want, collectAll(t, s, tc.dir, ufs.ListOptions{Recursive: tc.recursive, After: tc.after})); diff != "" {
			t.Errorf("List(%q, %v, after %q): %s", tc.dir, tc.recursive, tc.after, diff)
		}
	}
	// Without anybody to tell, a directory that may not be read ends the list.
	got, err := collect(t, s, "", ufs.ListOptions{Recursive: true})
	if diff := cmp.Diff([]string{"a", "home/.x", "home/me-too", "home/me/1", "home/me/2/3"}, got); diff != "" || !errors.Is(err, errs.Permission) {
		t.Errorf("%v %s", err, diff)
	}
	for dir, want := range map[string]error{"home": errs.Unsupported, "home/me": nil} {
		if _, err := collect(t, s, dir, ufs.ListOptions{Recursive: true, Flat: true}); !errors.Is(err, want) {
			t.Errorf("a flat list of %s: %v, want %v", dir, err, want)
		}
	}
	if _, err := collect(t, s, "home/other", ufs.ListOptions{Recursive: true}); !errors.Is(err, errs.Permission) {
		t.Errorf("got %v", err)
	}
	checkTypes(t, s, map[string]any{
		"home": ufs.Dir, "home/me": ufs.Dir, "home/me/2": ufs.Dir, "home/me/1": ufs.File, "home/other": ufs.Dir, "home/other/1": ufs.File,
		"home/none": errs.NotFound, "none": errs.NotFound, "z": ufs.Dir, "home/other/none": errs.Permission,
	})
	if n := p.Snapshot().Get; n != 0 {
		t.Errorf("%d objects were read", n)
	}
}

// TestReadableAndNotListable has credentials that may read and list nothing.
func TestReadableAndNotListable(t *testing.T) {
	s, _ := restrictedStore(t, "s3://bucket", func(_, _ string) bool { return false }, testenv.NewObjects(map[string]string{"d/f": "bytes", "d/empty": ""}))
	checkTypes(t, s, map[string]any{"d/f": ufs.File, "d/empty": ufs.File, "d": errs.Permission, "none": errs.Permission})
	info, err := s.Stat(t.Context(), "d/f")
	if err != nil {
		t.Fatal(err)
	}
	data, err := readAll(t, s, ufs.Object{Path: "d/f", Tag: info.Tag, Length: info.Size}, block.Extent{Length: info.Size})
	if err != nil || string(data) != "bytes" {
		t.Errorf("%q, %v", data, err)
	}
}

// TestNamesWithoutQuestions has credentials that may list two directories and
// ask for no single name: the server's word is taken, as far as its names bear
// it out.
func TestNamesWithoutQuestions(t *testing.T) {
	may := func(prefix, _ string) bool { return prefix == "" || prefix == "d/" }
	s, _ := restrictedStore(t, "s3://bucket", may, testenv.NewKeys("d/a b", "d/c+d", "d/50%", "x y/1", "x+y/1"))
	for dir, want := range map[string][]string{"": {"d/", "x y/", "x+y/"}, "d": {"d/50%", "d/a b", "d/c+d"}} {
		if diff := cmp.Diff(want, collectAll(t, s, dir, ufs.ListOptions{})); diff != "" {
			t.Errorf("List(%q): %s", dir, diff)
		}
	}
}

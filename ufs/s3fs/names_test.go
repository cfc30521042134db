package s3fs

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/testenv"
	"millrace/ufs"
)

// writers are the ways in which servers write names into lists.
func writers() map[string]func(string) string {
	keepSlashes := func(escape func(string) string) func(string) string {
		return func(name string) string { return strings.ReplaceAll(escape(name), "%2F", "/") }
	}
	return map[string]func(string) string{
		"as they are":     func(name string) string { return name },
		"like AWS":        testenv.URLText,
		"slashes too":     url.QueryEscape,
		"plus as it is":   keepSlashes(url.PathEscape),
		"space as a byte": func(name string) string { return strings.ReplaceAll(testenv.URLText(name), "+", "%20") },
	}
}

// TestNamesOfAnyServer has servers that write keys and common prefixes each in
// any way, with and without saying so, and names that may be read in several.
func TestNamesOfAnyServer(t *testing.T) {
	t.Parallel()
	bodies := [][]string{
		{"a+b"},
		{"50%"},
		{"a%20b", "x"},
		{"50% off"},
		{"a%2Bb", "a+b", "a b"},
		{"a%252525", "a%2525", "a%25", "a%"},
		{"+", "%2B", "%252B"},
		{"é+ü", "plain"},
		{"ctl\x01%", "\xff+"},
	}
	for keyWay, keyText := range writers() {
		for dirWay, dirText := range writers() {
			for _, hides := range []bool{false, true} {
				if hides && keyWay != dirWay {
					continue
				}
				t.Run(fmt.Sprintf("keys %s, prefixes %s, hidden %v", keyWay, dirWay, hides), func(t *testing.T) {
					m := testenv.StartMemoryS3(t)
					m.KeyText, m.PrefixText, m.HidesEncoding = keyText, dirText, hides
					s := openStore(t, ufs.Config{URI: "s3://bucket", Options: map[string]string{optEndpoint: m.Endpoint, optAnonymous: "true", optRegion: "r"}})
					for _, names := range bodies {
						s.bucket.keyNotation, s.bucket.dirNotation = learned{}, learned{}
						checkNames(t, m, s, names)
					}
				})
			}
		}
	}
}

// checkNames sees that each name is listed as a file and as a directory, and
// opens as it is listed.
func checkNames(t *testing.T, m *testenv.MemoryS3, s *Store, names []string) {
	t.Helper()
	var keys, top, files []string
	for _, name := range names {
		keys = append(keys, name+"/f", name+"/"+name, "d/"+name)
		top = append(top, name+"/")
		files = append(files, "d/"+name)
	}
	m.SetBucket("bucket", testenv.NewKeys(keys...))
	slices.Sort(keys)
	slices.Sort(files)
	slices.Sort(top)
	for _, tc := range []struct {
		dir       string
		recursive bool
		want      []string
	}{
		{"", false, slices.Sorted(slices.Values(append(top, "d/")))},
		{"d", false, files},
		{"", true, keys},
		{names[0], false, slices.Sorted(slices.Values([]string{names[0] + "/" + names[0], names[0] + "/f"}))},
	} {
		got, err := collect(t, s, tc.dir, ufs.ListOptions{Recursive: tc.recursive})
		if err != nil {
			t.Errorf("%q: List(%q): %v", names, tc.dir, err)
		}
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%q: List(%q, %v): %s", names, tc.dir, tc.recursive, diff)
		}
	}
	for _, name := range names {
		if info, err := s.Stat(t.Context(), name); err != nil || info.Type != ufs.Dir {
			t.Errorf("Stat(%q): %+v, %v", name, info, err)
		}
	}
}

// TestNamesCostNothing counts what the names of a store cost beside the pages
// that hold them: nothing where they are plain, one question where they are
// not, and none in the next list.
func TestNamesCostNothing(t *testing.T) {
	for _, tc := range []struct {
		name string
		keys []string
		want int64 // questions
	}{
		{"plain", []string{"a/b-c_d.e", "f"}, 0},
		{"spaces", []string{"my file", "x"}, 1},
		{"other languages", []string{"日本語", "x"}, 1},
		{"directories", []string{"my files/x", "x"}, 1},
	} {
		var c counts
		s := memoryStore(t, &c, testenv.NewKeys(tc.keys...))
		for i, want := range []int64{1 + tc.want, 1} {
			before := c.list.Load()
			if _, err := collect(t, s, "", ufs.ListOptions{}); err != nil {
				t.Fatal(err)
			}
			if n := c.list.Load() - before; n != want {
				t.Errorf("%s: list %d takes %d requests, want %d", tc.name, i+1, n, want)
			}
		}
		if c.head.Load()+c.get.Load() != 0 {
			t.Errorf("%s: a list takes other requests", tc.name)
		}
	}
}

// TestServerIsUpgraded has a server that begins to encode common prefixes while
// the store is open.
func TestServerIsUpgraded(t *testing.T) {
	m := testenv.StartMemoryS3(t)
	m.SetBucket("bucket", testenv.NewKeys("a+b/1", "a+b/c+d/2"))
	var encodes bool
	m.PrefixText = func(name string) string {
		if encodes {
			return testenv.URLText(name)
		}
		return name
	}
	s := openStore(t, ufs.Config{URI: "s3://bucket", Options: setKeys(t, m.Endpoint)})
	now := time.Now()
	s.bucket.Now = func() time.Time { return now }
	check := func(dir string, want ...string) {
		t.Helper()
		got, err := collect(t, s, dir, ufs.ListOptions{})
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("List(%q): %v %s", dir, err, diff)
		}
	}
	check("", "a+b/")
	encodes = true
	check("a+b", "a+b/1", "a+b/c+d/") // the answer itself tells
	check("", "a+b/")
	encodes = false
	now = now.Add(notationLasts)
	check("", "a+b/") // nothing tells, but what was learned is old
}

// TestVanishedNames has a server whose special names are gone when they are
// asked for: a list that is true of a moment ago.
func TestVanishedNames(t *testing.T) {
	m := testenv.StartMemoryS3(t)
	objects := map[string]string{"a+b": "x", "c": "x"}
	m.SetBucket("bucket", testenv.NewObjects(objects))
	p := testenv.Proxy(t, m.Endpoint)
	s := openStore(t, ufs.Config{URI: "s3://bucket", Options: setKeys(t, p.Endpoint)})
	late := maps.Clone(objects)
	delete(late, "a+b")
	first := true
	p.Inject(func(_ *http.Request, _ string) testenv.Fault {
		if first {
			first = false
			return testenv.Fault{}
		}
		m.SetBucket("bucket", testenv.NewObjects(late))
		return testenv.Fault{}
	})
	got, err := collect(t, s, "", ufs.ListOptions{})
	if diff := cmp.Diff([]string{"a+b", "c"}, got); diff != "" || err != nil {
		t.Errorf("%v %s", err, diff)
	}
}

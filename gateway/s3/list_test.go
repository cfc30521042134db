package s3

import (
	"encoding/xml"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/errs"
)

// listResult is a list as clients read it.
type listResult struct {
	IsTruncated           bool   `xml:"IsTruncated"`
	NextMarker            string `xml:"NextMarker"`
	NextContinuationToken string `xml:"NextContinuationToken"`
	Contents              []struct {
		Key string `xml:"Key"`
	} `xml:"Contents"`
	CommonPrefixes []struct {
		Prefix string `xml:"Prefix"`
	} `xml:"CommonPrefixes"`
}

// names returns keys and common prefixes in their order.
func (r *listResult) names(t testing.TB) []string {
	t.Helper()
	var list []string
	for _, c := range r.Contents {
		list = append(list, c.Key)
	}
	for _, p := range r.CommonPrefixes {
		list = append(list, p.Prefix)
	}
	for i := range list {
		name, err := url.QueryUnescape(list[i])
		if err != nil {
			t.Fatal(err)
		}
		list[i] = name
	}
	slices.Sort(list)
	return list
}

func askList(t testing.TB, base string, q url.Values) listResult {
	t.Helper()
	got := ask(t, http.MethodGet, base+"?"+q.Encode())
	var r listResult
	if err := xml.Unmarshal([]byte(got.body), &r); err != nil || got.status != http.StatusOK {
		t.Fatalf("%v: status %d, %v\n%s", q, got.status, err, got.body)
	}
	return r
}

// wantList is what S3 lists of keys.
func wantList(keys []string, prefix, delimiter, after string) (list []string) {
	for _, k := range keys {
		rest, ok := strings.CutPrefix(k, prefix)
		if !ok || k <= after {
			continue
		}
		if at := strings.Index(rest, delimiter); delimiter != "" && at >= 0 {
			k = k[:len(prefix)+at+len(delimiter)]
			if k <= after {
				continue
			}
		}
		if len(list) == 0 || list[len(list)-1] != k {
			list = append(list, k)
		}
	}
	return list
}

// allPages follows a list to its end.
func allPages(t testing.TB, base string, q url.Values) (list []string) {
	t.Helper()
	limit, _ := strconv.Atoi(q.Get("max-keys"))
	for range 10000 {
		r := askList(t, base, q)
		names := r.names(t)
		if len(names) > limit {
			t.Fatalf("%v: %d names", q, len(names))
		}
		list = append(list, names...)
		switch {
		case !r.IsTruncated:
			return list
		case q.Get("list-type") == "2":
			q.Set("continuation-token", r.NextContinuationToken)
		case r.NextMarker != "":
			marker, err := url.QueryUnescape(r.NextMarker)
			if err != nil {
				t.Fatal(err)
			}
			q.Set("marker", marker)
		default:
			q.Set("marker", names[len(names)-1])
		}
	}
	t.Fatalf("%v: no end", q)
	return nil
}

// TestListAgainstModel compares lists of made-up buckets with what S3 lists, for every
// way to ask.
func TestListAgainstModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	parts := []string{"a", "b", "a-b", "a b", "a+", "é", "%41", "&", "a.b", "ab"}
	text := func(n int) string {
		var b strings.Builder
		for i := range 1 + rnd.IntN(n) {
			if i > 0 {
				b.WriteByte('/')
			}
			b.WriteString(parts[rnd.IntN(len(parts))])
		}
		return b.String()
	}
	for round := range 18 {
		c := newFakeCluster(t)
		keys := map[string]bool{}
		bound := []string{"", "a/", "a/b/"}[round%3]
		c.mounts = []client.UFSMount{{ID: fakeMount, Path: []string{"/m", "/", "/x/y"}[round/3%3], URI: "s3://b/" + bound}}
		for range 1 + rnd.IntN(40) {
			k := text(4)
			keys[bound+k] = true
			c.put(path.Join(c.mounts[0].Path, k), []byte(k))
		}
		sorted := slices.Sorted(mapsKeys(keys))
		base := serve(t, c, nil) + "/b"
		for range 40 {
			prefix := bound
			if rnd.IntN(3) > 0 {
				prefix += text(3)[:1]
			}
			if rnd.IntN(3) == 0 && bound != "" {
				prefix = strings.TrimSuffix(bound, "/")
			}
			if rnd.IntN(4) == 0 {
				prefix = bound + text(2) + "/"
			}
			delimiter := []string{"", "/", "/", "-", "b/", " "}[rnd.IntN(6)]
			after := []string{"", text(3), bound + text(3), bound + text(1) + "/", sorted[rnd.IntN(len(sorted))], "a//b", "zz"}[rnd.IntN(7)]
			q := url.Values{"prefix": {prefix}, "delimiter": {delimiter}, "max-keys": {strconv.Itoa(1 + rnd.IntN(7))}, "encoding-type": {"url"}}
			name := "marker"
			if rnd.IntN(2) == 0 {
				q.Set("list-type", "2")
				name = "start-after"
			}
			q.Set(name, after)
			asked := fmt.Sprintf("%v of %q", q, sorted)
			if got, want := allPages(t, base, q), wantList(sorted, prefix, delimiter, after); !slices.Equal(got, want) {
				t.Fatalf("round %d: %s\n got %q\nwant %q", round, asked, got, want)
			}
		}
	}
}

// TestListThatBreaksOff is an error, unless nothing had the prefix.
func TestListThatBreaksOff(t *testing.T) {
	c := newFakeCluster(t)
	for _, k := range []string{"a", "b", "y"} {
		c.put("/m/d/"+k, nil)
	}
	base := serve(t, c, nil) + "/b?prefix=d/"
	for _, query := range []string{"", "&delimiter=/", "&delimiter=-"} {
		for at, want := range map[string]int{"/m/d/a": http.StatusOK, "/m/d/y": http.StatusServiceUnavailable} {
			c.onEntry = func(p string) error {
				if p == at {
					return errs.E(errs.NotFound, "list", "/m/d", nil)
				}
				return nil
			}
			if got := ask(t, http.MethodGet, base+query); got.status != want || strings.Contains(got.body, "<Key>") {
				t.Errorf("%s breaks off at %s: %d %s", query, at, got.status, got.body)
			}
		}
	}
}

// TestListLeavesOut: a failure ends the list if it is of the bucket, and if there may be keys.
func TestListLeavesOut(t *testing.T) {
	c := newFakeCluster(t)
	c.mounts = []client.UFSMount{{ID: fakeMount, Path: "/", URI: "s3://b"}, {ID: 8, Path: "/k", URI: "file:///gone"}}
	for _, k := range []string{"a", "b", "y", "z"} {
		c.put("/"+k, nil)
	}
	base := serve(t, c, func(cfg *Config) { cfg.Buckets = []string{"all=/"} })
	for _, tc := range []struct {
		bucket, path string
		err          error
		failed       bool
		want         int
	}{
		{"b", "/k", errs.NotFound, true, http.StatusOK},
		{"b", "/k/x", errs.Permission, true, http.StatusOK},
		{"b", "/c/x", errs.Permission, true, http.StatusForbidden},
		{"b", "/c//x", errs.Unsupported, false, http.StatusOK},
		{"b", "/zz", errs.Unavailable, true, http.StatusServiceUnavailable},
		{"all", "/k", errs.NotFound, true, http.StatusOK},
		{"all", "/k", errs.Unavailable, true, http.StatusServiceUnavailable},
	} {
		c.leftOut = []client.LeftOut{{Path: tc.path, Err: tc.err, Failed: tc.failed}}
		got := ask(t, http.MethodGet, base+"/"+tc.bucket)
		if got.status != tc.want || tc.want == http.StatusOK && strings.Count(got.body, "<Key>") != 4 {
			t.Errorf("%+v: %d %s", tc, got.status, got.body)
		}
	}
}

// TestNestedMounts: what is bound below a bucket's path belongs to it if it is the same place.
func TestNestedMounts(t *testing.T) {
	c := newFakeCluster(t)
	c.mounts = []client.UFSMount{
		{ID: 1, Path: "/m", URI: "s3://b"}, {ID: 2, Path: "/m/p", URI: "s3://b/p/"}, {ID: 3, Path: "/m/q", URI: "s3://b/other"},
	}
	for p, id := range map[string]uint64{"/m/a": 1, "/m/p/1": 2, "/m/q/2": 3, "/m/z": 1} {
		c.put(p, []byte(p)).entry.MountID = id
	}
	base := serve(t, c, nil) + "/b"
	for query, want := range map[string][]string{"": {"a", "p/1", "z"}, "/": {"a", "p/", "z"}} {
		r := askList(t, base, url.Values{"delimiter": {query}})
		if got := r.names(t); !slices.Equal(got, want) {
			t.Errorf("delimiter %q: got %q, want %q", query, got, want)
		}
	}
	for _, key := range []string{"a", "p/1", "z"} {
		if got := ask(t, http.MethodGet, base+"/"+key); got.body != "/m/"+key {
			t.Errorf("%s is %d %s", key, got.status, got.body)
		}
	}
}

// TestPrefixOfTwoBindings: one without a slash is not that of the longer binding alone.
func TestPrefixOfTwoBindings(t *testing.T) {
	c := newFakeCluster(t)
	c.mounts = []client.UFSMount{{ID: 1, Path: "/m", URI: "s3://b"}, {ID: 2, Path: "/x", URI: "s3://b/a"}}
	want := []string{"a", "a-b", "a.txt", "a/1", "ab"}
	for _, k := range want {
		c.put("/m/"+k, []byte(k)).entry.MountID = 1
	}
	c.put("/x/1", []byte("a/1")).entry.MountID = 2
	base := serve(t, c, nil) + "/b"
	r := askList(t, base, url.Values{"prefix": {"a"}})
	if got := r.names(t); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, k := range want {
		if got := ask(t, http.MethodGet, base+"/"+k); got.body != k {
			t.Errorf("%s is %d %s", k, got.status, got.body)
		}
	}
}

func mapsKeys(m map[string]bool) func(func(string) bool) {
	return func(yield func(string) bool) {
		for k := range m {
			if !yield(k) {
				return
			}
		}
	}
}

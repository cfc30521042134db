package access

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// FuzzGrant: a grant covers exactly the clean paths that begin with all its names.
func FuzzGrant(f *testing.F) {
	for _, p := range []string{"/a/b", "/a/b/c", "/a/bc", "/a/b/../c", "/a/b/", "a/b"} {
		f.Add("a/b", p)
	}
	f.Fuzz(func(t *testing.T, dir, p string) {
		dir = path.Join("/", dir)
		r := Rights{Grants: []Grant{{Load, dir}}}
		granted, asked := strings.Split(dir, "/"), strings.Split(p, "/")
		want := dir == "/" || path.Clean(p) == p && len(asked) >= len(granted) && slices.Equal(asked[:len(granted)], granted)
		if r.May(Read, p) != want || r.Sees(p, false) != want || r.May(Write, p) {
			t.Errorf("with load at %q, reading %q: %v, want %v", dir, p, r.May(Read, p), want)
		}
	})
}

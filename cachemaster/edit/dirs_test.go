package edit

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestWhichDirectoriesAreTouched(t *testing.T) {
	r := bucketRig(t)
	r.put("/w/old/sub/f", "/w/old/sub/g")
	write := func(p string) func() {
		return func() { r.want(r.reserve(p, ""), nil); r.put(p) }
	}
	do := func(q Request) func() { return func() { r.want(r.do(q), nil) } }
	for _, step := range []struct {
		what   string
		change func()
		want   string
	}{
		{"a new file", write("/w/old/sub/new"), "/w/old/sub"},
		{"a file is replaced", write("/w/old/sub/f"), "/w/old/sub"},
		{"a file brings directories", write("/w/old/a/b/f"), "/w/old /w/old/a /w/old/a/b"},
		{"a mount writes", func() { r.shows("/w/old/sub"); r.put("/w/old/sub/h") }, "/w/old/sub"},
		{"an earlier leader opened it", func() { r.put("/w/old/c/f") }, "/w /w/old /w/old/c"},
		{"a reader sees its directory before the commit", func() {
			r.want(r.reserve("/w/old/d/f", ""), nil)
			r.bases.Add("/w/old/d/other", "/w/old/d")
			r.put("/w/old/d/other")
			r.shows("/w/old/d")
			r.put("/w/old/d/f")
		}, "/w/old /w/old/d"},
		{"mkdir -p", do(Request{Op: Mkdir, Path: "/w/old/x/y", Parents: true}), "/w/old /w/old/x /w/old/x/y"},
		{"mkdir -p again", do(Request{Op: Mkdir, Path: "/w/old/x/y", Parents: true}), ""},
		{"rename", do(Request{Op: Rename, Path: "/w/old/sub/g", To: "/w/old/x/g"}), "/w/old/sub /w/old/x"},
		{"remove", do(Request{Op: Remove, Path: "/w/old/sub/f"}), "/w/old/sub"},
		{"a new leader", func() { r.TakeOver([]string{"/w"}) }, ""},
	} {
		r.newLeader()
		var touched []string
		r.touch = func(dirs []string) { touched = append(touched, dirs...) }
		step.change()
		slices.Sort(touched)
		if got := strings.Join(slices.Compact(touched), " "); got != step.want {
			t.Errorf("%s: touched %q, want %q", step.what, got, step.want)
		}
	}
}

func TestOnlyChangedDirectoriesAreAskedForTheirTimes(t *testing.T) {
	r := localRig(t)
	r.put("/w/a/b/f")
	modified := func(p string) time.Time {
		f, err := r.stat(t.Context(), p, false)
		r.want(err, nil)
		return f.Info.MTime
	}
	above := modified("/w/a")
	modified("/w/a/b")
	r.want(r.reserve("/w/a/b/g", ""), nil)
	r.put("/w/a/b/g")
	mark := time.Unix(1e9, 0) // shows who asks the under-store
	for _, dir := range []string{"/a", "/a/b"} {
		r.want(os.Chtimes(strings.TrimPrefix(r.state.Mounts[0].URI, "file://")+dir, mark, mark), nil)
	}
	if a, b := modified("/w/a"), modified("/w/a/b"); !a.Equal(above) || !b.Equal(mark) {
		t.Errorf("the times are %v and %v, want %v and %v", a, b, above, mark)
	}
}

package nspath

import "testing"

func TestRel(t *testing.T) {
	for _, tc := range []struct {
		p, dir, rest string
		within       bool
	}{
		{"/", "/", "", true},
		{"/a/b", "/", "a/b", true},
		{"/a/b", "", "a/b", true},
		{"/a", "/a", "", true},
		{"/a", "/a/", "", true},
		{"/a/b/c", "/a", "b/c", true},
		{"/ab", "/a", "", false},
		{"/a", "/a/b", "", false},
		{"/", "/a", "", false},
		{"a", "/", "", false},
		{"a/b", "a", "b", true},
		{"s3://b/k", "s3://b/", "k", true},
		{"s3://bb/k", "s3://b", "", false},
	} {
		if rest, ok := Rel(tc.p, tc.dir); rest != tc.rest || ok != tc.within || Within(tc.p, tc.dir) != tc.within {
			t.Errorf("Rel(%q, %q) = %q, %v; want %q, %v", tc.p, tc.dir, rest, ok, tc.rest, tc.within)
		}
		if got := StrictlyWithin(tc.p, tc.dir); got != (tc.rest != "") {
			t.Errorf("StrictlyWithin(%q, %q) = %v", tc.p, tc.dir, got)
		}
	}
}

func TestClean(t *testing.T) {
	for p, want := range map[string]string{"": "/", "a/": "/a", "//a/./b/../c": "/a/c", "../../a": "/a"} {
		if got := Clean(p); got != want {
			t.Errorf("Clean(%q) = %q, want %q", p, got, want)
		}
	}
}

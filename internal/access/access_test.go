package access

import "testing"

func TestRights(t *testing.T) {
	r := Rights{Name: "ann", Grants: []Grant{{Read, "/d/a"}, {Write, "/w"}}}
	for p, want := range map[string]Level{
		"/d/a": Read, "/d/a/x": Read, "/w/x": Write,
		"/": 0, "/d": 0, "/d/": 0, "/d/ab": 0, "/d/a/../b": 0, "/d/a//x": 0, "d/a": 0, "": 0,
	} {
		for l := Read; l <= Admin; l++ {
			if may := r.Check(l, p) == nil; may != (l <= want) {
				t.Errorf("%v %q: %v", l, p, may)
			}
		}
		if onTheWay := p == "/" || p == "/d"; r.Sees(p, true) != (want > 0 || onTheWay) || r.Sees(p, false) != (want > 0) {
			t.Errorf("%q is seen as a directory: %v, as a file: %v", p, r.Sees(p, true), r.Sees(p, false))
		}
	}
	if (Rights{}).Sees("/", true) {
		t.Error("without a grant the root is seen")
	}
}

func TestLinksStayInTheirScope(t *testing.T) {
	for _, c := range []struct {
		scope, to string
		want      bool
	}{
		{"/store/a", "d/f", true},
		{"/store/a", "../b", false},
		{"/store/a", "/etc", false},
		{"/store", "../b", true},
		{"", "../b", true},
	} {
		r := Rights{Grants: []Grant{{Write, "/"}}, Scope: c.scope}
		if err := r.Authorize(Change{Op: Symlink, Path: "/store/a/link", To: c.to, Root: "/store"}); (err == nil) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestOnlyServersNameTheUserOfAShare(t *testing.T) {
	local, mount, other := Rights{Name: "uid:7", Account: NewAccount(7, nil)}, Rights{Name: "a"}, Rights{Name: "b"}
	if local.ShareOf("x") != local.ShareOf("y") {
		t.Error("an ordinary user has two shares")
	}
	if share := mount.ShareOf("x"); share == mount.ShareOf("y") || share == other.ShareOf("x") {
		t.Errorf("two users have the share %s", share)
	}
}

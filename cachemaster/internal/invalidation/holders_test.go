package invalidation

import (
	"fmt"
	"testing"
	"time"
)

func TestHoldersOfAChange(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		asked   string
		scope   Scope
		made    []string
		changed string
		tree    bool
		want    bool
	}{
		{asked: "/d/f", changed: "/d/f", want: true},
		{asked: "/d", scope: Children, changed: "/d/new", want: true},
		{asked: "/d/f", scope: Children, changed: "/d/f", want: true},
		{asked: "/d", scope: Tree, changed: "/d/e/f", want: true},
		{asked: "/d/e/f", changed: "/d", tree: true, want: true},
		{asked: "/d", made: []string{"/d", "/d/e"}, changed: "/d/e/f", want: true},
		{asked: "/d", made: []string{"/d"}, changed: "/d/e/f", want: true},
		{asked: "/d", changed: "/d/f"},
		{asked: "/out", scope: Children, changed: "/out/a/f"},
		{asked: "/out/b/f", changed: "/out/a/f"},
		{asked: "/out/b/f", changed: "/out/a/tmp", tree: true},
		{asked: "/out", scope: Children, made: []string{"/out/a/new"}, changed: "/out/a/new/f"},
	} {
		h, now := newHolders(100), time.Now()
		h.add("mount", c.asked, c.scope, now, time.Minute)
		h.made(c.made)
		paths, trees := []string{c.changed}, []string(nil)
		if c.tree {
			paths, trees = nil, paths
		}
		if a := h.of(paths, trees, now.Add(time.Minute)); a.has("mount") != c.want || a.has("other") {
			t.Errorf("%+v: the audience is %+v", c, a)
		}
		if h.of(paths, trees, now.Add(2*time.Minute)).has("mount") {
			t.Errorf("%+v: the hold does not expire", c)
		}
	}
}

func TestNewDirectoryIsHeldUntilItIsSettled(t *testing.T) {
	t.Parallel()
	h, now := newHolders(100), time.Now()
	h.add("mount", "/d", Name, now, time.Minute)
	below := func() *audience { return h.of([]string{"/d/f"}, nil, now) }
	h.made([]string{"/d"})
	earlier := below()
	h.made([]string{"/d"})
	if h.settled(earlier); !below().has("mount") {
		t.Error("an earlier change has settled a later one")
	}
	if h.settled(below()); below().has("mount") {
		t.Error("the holder of the parent still has to hear of each file")
	}
}

func TestFullHoldersMissNobody(t *testing.T) {
	t.Parallel()
	const limit = 8
	h, now := newHolders(limit), time.Now()
	for i := range 10 * limit {
		id, p := fmt.Sprint(i), fmt.Sprint("/w/", i, "/f")
		h.add(id, p, Name, now, time.Minute)
		if !h.of([]string{p}, nil, now).has(id) || !h.of(nil, []string{"/w"}, now).has(id) || h.count > 2*limit {
			t.Fatalf("subscriber %d is missed, or %d holds are too many", i, h.count)
		}
	}
	later := now.Add(time.Hour)
	h.add("late", "/f", Name, later, time.Minute)
	if len(h.holds) != 2 || h.count != 2 || h.of([]string{"/w/1/f"}, nil, later).has("1") {
		t.Errorf("%d holds are left", h.count)
	}
}

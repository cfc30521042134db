package invalidation

import (
	"fmt"
	"slices"
	"testing"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
)

func TestUnpostedFitsOneNotice(t *testing.T) {
	t.Parallel()
	u := newPendingWrites()
	u.add(nil, []string{"/w/tree"})
	for i := range 3 * fsm.MaxNoticePaths {
		u.add([]string{fmt.Sprint("/w/d/", i), "/w/d"}, nil)
	}
	paths, trees := u.take()
	if len(paths) > fsm.MaxNoticePaths || !slices.Equal(convert.DistinctPaths(trees), []string{"/w/d", "/w/tree"}) {
		t.Errorf("%d paths and the trees %v", len(paths), trees)
	}
}

func TestChangedDirectoriesDoNotWidenANotice(t *testing.T) {
	t.Parallel()
	u := newPendingWrites()
	u.add([]string{"/w", "/w/x"}, []string{"/w/x"})
	u.add([]string{"/v", "/v/new", "/v/new/f"}, nil)
	for i := range fsm.MaxNoticePaths {
		u.add([]string{fmt.Sprint("/w/y/z/", i), "/w/y/z"}, nil)
	}
	paths, trees := u.take()
	if !slices.Equal(convert.DistinctPaths(trees), []string{"/v/new", "/w/x", "/w/y/z"}) || !slices.Contains(paths, "/w") || !slices.Contains(paths, "/v") {
		t.Errorf("the paths %v and the trees %v", paths, trees)
	}

	for i := range fsm.MaxNoticePaths {
		u.add([]string{fmt.Sprint("/w/d/", i)}, []string{fmt.Sprint("/w/d/", i, "/x")})
	}
	if paths, trees = u.take(); len(paths)+len(trees) > fsm.MaxNoticePaths || slices.Contains(trees, "/w") {
		t.Errorf("%d paths and %d trees", len(paths), len(trees))
	}
}

package edit

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/testenv"
)

func TestCachedRenameLooksUpOnlyWhatIsUnknown(t *testing.T) {
	for name, tc := range map[string]struct {
		known   []string
		lookups int
	}{
		"both names":   {[]string{"/a", "!/b"}, 0},
		"the new name": {[]string{"!/b"}, 1},
		"the old name": {[]string{"/a"}, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := memufs.New(map[string]string{"a": "1"})
			r := memoryRig(t, s)
			r.shows(tc.known...)
			s.Requests()
			r.want(r.do(Request{Op: Rename, Path: "/a", To: "/b", Cached: true}), nil)
			if heads, _ := s.Requests(); heads != tc.lookups {
				t.Errorf("with %s cached: %d lookups, want %d", name, heads, tc.lookups)
			}
		})
	}
}

// The leader has cached that /w/f and /w/old are files and that /w/new is missing.
func TestRenameWithAnOutdatedCache(t *testing.T) {
	write := func(p string) func(*rig) { return func(r *rig) { r.put(p) } }
	remove := func(p string) func(*rig) { return func(r *rig) { r.want(r.do(Request{Op: Remove, Path: p}), nil) } }
	for name, tc := range map[string]struct {
		change    func(*rig)
		to        string
		noReplace bool
		want      error
	}{
		"the file was replaced":          {write("/w/f"), "/w/new", false, nil},
		"the file was removed":           {remove("/w/f"), "/w/new", false, errs.NotFound},
		"the new name was taken":         {write("/w/new"), "/w/new", false, nil},
		"the new name must be free":      {write("/w/new"), "/w/new", true, errs.Exists},
		"the target was replaced":        {write("/w/old"), "/w/old", false, nil},
		"the target was removed":         {remove("/w/old"), "/w/old", false, nil},
		"the target has become free too": {remove("/w/old"), "/w/old", true, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := bucketRig(t)
			r.put("/w/f", "/w/old")
			r.shows("/w/f", "/w/old", "!/w/new")
			leader := r.Editor
			r.newLeader()
			tc.change(r)
			tagOf := func(p string) string {
				f, err := r.stat(t.Context(), p, true)
				r.want(err, nil)
				return f.Info.Tag
			}
			want := [2]string{tagOf("/w/f"), tagOf(tc.to)}
			if tc.want == nil { // a small object keeps its ETag
				want = [2]string{"", want[0]}
			}
			r.Editor = leader
			r.want(r.do(Request{Op: Rename, Path: "/w/f", To: tc.to, NoReplace: tc.noReplace, Cached: true}), tc.want)
			if got := [2]string{tagOf("/w/f"), tagOf(tc.to)}; got != want {
				t.Errorf("the names have the versions %q, want %q", got, want)
			}
		})
	}
}

func TestResumedRenameOfAnOutdatedEntry(t *testing.T) {
	r := bucketRig(t)
	r.put("/w/f")
	r.shows("/w/f", "!/w/new")
	r.proxy.Inject(func(q *http.Request, _ string) (f testenv.Fault) {
		if q.Method == http.MethodDelete && strings.HasSuffix(q.URL.Path, "/f") {
			f.Status, f.Code = http.StatusForbidden, "AccessDenied"
		}
		return f
	})
	q := Request{Op: Rename, Path: "/w/f", To: "/w/new", Cached: true}
	r.want(r.try(&q, confirm), errs.Permission)
	r.proxy.Inject(nil)
	r.newLeader()
	q.Found.MTime -= int64(time.Hour) // the same bytes were stored again since it was cached
	if err := r.try(&q, confirm); err == nil || !strings.Contains(err.Error(), "may or may not") {
		t.Errorf("the outcome cannot be known, but it says %v", err)
	}
	r.shows("/w/f", "/w/new")
}

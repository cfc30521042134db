package localgw

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

// TestBindingsShowAtOnce binds and unbinds where mounts have cached something else.
func TestBindingsShowAtOnce(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	s := newModeSite(t, false)
	points := []string{s.mount(t, "rw"), s.mount(t, "ro"), s.mount(t, "no_open")}
	want := func(p, data string) {
		t.Helper()
		for i, point := range points {
			got, err := os.ReadFile(point + p)
			names, _ := filepath.Glob(filepath.Dir(point+p) + "/*")
			if string(got) != data || errors.Is(err, fs.ErrNotExist) != (data == "") || slices.Contains(names, point+p) != (data != "") {
				t.Errorf("mount %d: %s has %q (%v) beside %q, want %q", i, p, got, err, names, data)
			}
		}
	}
	s.bucket.Put(t, "set/f", []byte("bound"))
	s.bucket.Put(t, "plain/made/f", []byte("covered"))
	s.bind(t, "/plain", "plain")
	for _, top := range []string{"/back", "/dir", "/plain"} {
		made := points[0] + top + "/made"
		if top != "/plain" {
			must.OK(t, errors.Join(os.Mkdir(made, 0o755), os.WriteFile(made+"/f", []byte("covered"), 0o644)))
		}
		for at, before := range map[string]string{top + "/made": "covered", top + "/made/new": "", top + "/a/b/c": "", top + "-beside": ""} {
			want(at+"/f", before)
			_, err := s.sdk.AddUFS(t.Context(), at, s.bucket.URI("set"), s.options)
			must.OK(t, err)
			want(at+"/f", "bound")
			must.OK(t, s.sdk.RemoveUFS(t.Context(), at))
			want(at+"/f", before)
		}
		want(top+"/a", "")

		put := s.byS3(t, 0)["put"]
		must.OK(t, put("/native/f", "")) // the gateway's table is fresh now
		must.OK(t, failure(s.sdk.AddUFS(t.Context(), top+"/made", "native:", map[string]string{"copies": "1"})))
		want(top+"/made/f", "")
		must.OK(t, errors.Join(put(top+"/made/g", ""), os.Link(made+"/g", made+"/h"))) // only tree nodes have links
		if e, err := s.sdk.Stat(t.Context(), top+"/made/h", client.StatOptions{}); err != nil || e.Inode().ETag == "" {
			t.Errorf("the gateway did not know that %s/made is native (%v)", top, err)
		}
		must.OK(t, errors.Join(os.Remove(made+"/g"), os.Remove(made+"/h"), s.sdk.RemoveUFS(t.Context(), top+"/made")))
		want(top+"/made/f", "covered")
	}
}

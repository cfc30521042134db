package rules

import (
	"fmt"
	"slices"
	"testing"

	"millrace/api"
	"millrace/cachemaster/memufs"
	"millrace/cachemaster/namespace"
)

// Files that a listing confirms, and those that are outdated already, need no lookup.
func TestListingSavesLookups(t *testing.T) {
	t.Parallel()
	objects := map[string]string{"d/a/1": "", "d/b/1": "", "d/replaced": "", "d/z": ""}
	for i := range maxUncachedRun + 1 {
		objects[fmt.Sprint("d/uncached/", i)] = ""
	}
	store := memufs.New(objects)
	ns, st := namespaceOf(t, "/m", store)
	v := comparison{ns: ns, mount: st.Mounts[0]}
	var files []*api.FileVersions
	for _, p := range []string{"d/a/1", "d/b/1", "d/long-gone", "d/replaced", "d/z"} {
		f := &api.FileVersions{Path: []byte(p)}
		if info, err := store.Stat(t.Context(), p); err == nil {
			id := ns.Ticket(&namespace.File{Mount: v.mount, Info: info}).FileID
			f.FileIds = [][]byte{id[:]}
		}
		files = append(files, f)
	}
	store.Set("d/replaced", "new")
	doubtful, err := v.list(t.Context(), "d", "d/a/0", files)
	var got []string
	for _, f := range doubtful {
		got = append(got, string(f.GetPath()))
	}
	if want := []string{"d/replaced", "d/z"}; err != nil || !slices.Equal(got, want) || len(v.marks.GetCurrent()) != 3 {
		t.Errorf("%q are to be looked up, want %q; %d are current: %v", got, want, len(v.marks.GetCurrent()), err)
	}
}

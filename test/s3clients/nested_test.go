package s3clients_test

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
)

// TestNestedMounts: a bucket's list has what is bound below its path if that is the same place, and
// goes on behind another under-store, also one whose directory was deleted.
func TestNestedMounts(t *testing.T) {
	t.Parallel()
	w := newWorld(t, func(b *testenv.Bucket) {
		for _, k := range []string{"a", "b", "p/1", "y", "z"} {
			b.Put(t, k, []byte(k))
		}
	})
	gone := filepath.Join(t.TempDir(), "gone")
	must.OK(t, os.Mkdir(gone, 0o700))
	for path, uri := range map[string]string{"/p": w.URI("p"), "/k": "file://" + gone} {
		_, err := w.client.AddUFS(t.Context(), path, uri, nil)
		must.OK(t, err)
	}
	must.OK(t, os.Remove(gone))
	for query, want := range map[string][]string{
		"list-type=2":             {"a", "b", "p/1", "y", "z"},
		"list-type=2&delimiter=/": {"a", "b", "p/", "y", "z"},
	} {
		resp, body := send(t, w.gateway, w.S3, get("bucket?"+query))
		var l list
		must.OK(t, xml.Unmarshal(body, &l))
		var got []string
		for _, c := range l.Contents {
			got = append(got, c.Key)
		}
		for _, p := range l.CommonPrefixes {
			got = append(got, p.Prefix)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) || l.IsTruncated {
			t.Errorf("%s: %s, got %q, want %q", query, resp.Status, got, want)
		}
	}
	if _, body := send(t, w.gateway, w.S3, get("bucket/p/1")); string(body) != "p/1" {
		t.Errorf("p/1 is %q", body)
	}
}

package cachemaster

import (
	"crypto/rand"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/cachemaster/memufs"
)

// TestRebind: an under-store that is bound again, at whatever path, has the ID that
// it had, and with it the names of its cached pages.
func TestRebind(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(map[string]string{"f": "1"})}, testConfig())
	bind := func(p string, options map[string]string) uint64 {
		t.Helper()
		r, err := c.ufs.AddUFS(t.Context(), &api.AddUFSRequest{Path: []byte(p), Uri: "mem://a", Options: options, IdempotencyKey: rand.Text()})
		if err != nil {
			t.Fatal(err)
		}
		return r.GetMount().GetId()
	}
	unbind := func(p string, free bool) *api.RemoveUFSReply {
		t.Helper()
		r, err := c.ufs.RemoveUFS(t.Context(), &api.RemoveUFSRequest{Path: []byte(p), IdempotencyKey: rand.Text(), Free: free})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	fileAt := func(p string) []byte {
		t.Helper()
		r, err := c.stat(t, p)
		if err != nil {
			t.Fatal(err)
		}
		return r.GetEntry().GetFileId()
	}
	first := bind("/m", nil)
	unbind("/m", false)
	second := bind("/m", nil)
	if second == first {
		t.Errorf("nothing is cached: mount %d again", second)
	}
	id := fileAt("/m/f")

	w := newFakeWorker(t, "w1") // which has something of every mount
	c.join(t, w)
	if beside := bind("/beside", nil); beside != first {
		t.Errorf("bound while another of it is: mount %d, want %d", beside, first)
	}
	unbind("/beside", false)
	unbind("/m", false)
	if other := bind("/other", map[string]string{"block_size": "1MiB"}); other <= second {
		t.Errorf("with other blocks it is mount %d again", other)
	}
	bind("/n", nil)
	bind("/o", map[string]string{"color": "red"})
	if !slices.ContainsFunc([]string{"/n/f", "/o/f"}, func(p string) bool { return cmp.Equal(fileAt(p), id) }) {
		t.Error("bound at two other paths: none has its files")
	}
	r := unbind("/n", true)
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.GetFreedFiles() != 1 || r.GetFreedBytes() != 10 || len(w.dropped) != 1 {
		t.Errorf("freed: %v, dropped %v", r, w.dropped)
	}
}

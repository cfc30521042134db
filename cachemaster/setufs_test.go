package cachemaster

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func (c *cluster) set(t *testing.T, p, key string, options map[string]string) (*api.SetUFSReply, error) {
	t.Helper()
	return c.ufs.SetUFS(t.Context(), &api.SetUFSRequest{Path: []byte(p), Options: options, IdempotencyKey: key})
}

// TestSetUFS changes options of a mount: it stays the same one, and so does every
// file in it.
func TestSetUFS(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"f": "1"})
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": s}, testConfig())
	first := c.mount(t, "/m", "mem://a", map[string]string{"block_size": "512KiB", "color": "red"})
	before, err := c.stat(t, "/m/f")
	if err != nil {
		t.Fatal(err)
	}
	r, err := c.set(t, "/m", "k", map[string]string{"ttl": "5s", "color": "blue", "block_size": "512KiB"})
	if err != nil {
		t.Fatal(err)
	}
	m := r.GetMount()
	if m.GetId() != first.GetId() || m.GetTtlMs() != 5000 || m.GetBlockSize() != 512<<10 {
		t.Errorf("changed: %v, was %v", m, first)
	}
	if d := cmp.Diff(map[string]string{"block_size": "512KiB", "color": "blue", "ttl": "5s"}, m.GetOptions()); d != "" {
		t.Errorf("options: (-want +got)\n%s", d)
	}
	looks, _ := s.Asked()
	after, err := c.stat(t, "/m/f")
	if err != nil || !cmp.Equal(before.GetEntry().GetFileId(), after.GetEntry().GetFileId()) {
		t.Errorf("file ID %x, was %x (%v)", after.GetEntry().GetFileId(), before.GetEntry().GetFileId(), err)
	}
	if again, _ := s.Asked(); again == looks {
		t.Error("what was known before the change is believed after it")
	}

	r, err = c.set(t, "/m", "", map[string]string{"ttl": "", "color": ""})
	if err != nil || len(r.GetMount().GetOptions()) != 1 || r.GetMount().GetTtlMs() != first.GetTtlMs() {
		t.Errorf("options that are removed: %v, %v", r, err)
	}
	// A repetition gets the answer that was lost, whatever has changed since.
	if r, err = c.set(t, "/m", "k", map[string]string{"ttl": "5s", "color": "blue"}); err != nil || !cmp.Equal(r.GetMount().GetOptions(), m.GetOptions()) {
		t.Errorf("repeated: %v, %v, want %v", r, err, m)
	}
	if o := c.m.store.State().Mounts[0].Options; len(o) != 1 {
		t.Errorf("a repetition was done again: options %v", o)
	}
}

// TestSetUFSRefuses: what cannot change, or does not work, changes nothing.
func TestSetUFSRefuses(t *testing.T) {
	t.Parallel()
	s := memufs.New(nil)
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": s}, testConfig())
	c.mount(t, "/m", "mem://a", map[string]string{"ttl": "5s"})
	for _, tc := range []struct {
		name, path string
		options    map[string]string
		fail       error
		kind       errs.Kind
		text       string
	}{
		{"no mount", "/n", map[string]string{"ttl": "5s"}, nil, errs.NotFound, "no under-store is bound here"},
		{"unclean path", "/m/", nil, nil, errs.Invalid, "absolute path"},
		{"block size", "/m", map[string]string{"block_size": "1MiB"}, nil, errs.Invalid, "the names of all cached pages are made with it"},
		{"no block size", "/m", map[string]string{"block_size": ""}, nil, errs.Invalid, "ufs rm, then ufs add"},
		{"unknown option", "/m", map[string]string{"shape": "round"}, nil, errs.Invalid, `option "shape" is unknown`},
		{"options that exclude each other", "/m", map[string]string{"freshness": "never"}, nil, errs.Invalid, "ttl"},
		{"wrong keys", "/m", map[string]string{"color": "red"}, errs.E(errs.Permission, "list", "", errors.New("access denied")), errs.Permission, "nothing was changed"},
	} {
		s.Fail(tc.fail)
		_, err := c.set(t, tc.path, "", tc.options)
		if err == nil {
			t.Errorf("%s: no error", tc.name)
			continue
		}
		wantText(t, err, tc.kind, tc.text)
	}
	st := c.m.store.State()
	if st.MountsVersion != 1 {
		t.Errorf("table of version %d", st.MountsVersion)
	}
	// How Millrace caches can change while the under-store is away.
	s.Fail(errs.E(errs.Unavailable, "list", "", nil))
	if _, err := c.set(t, "/m", "", map[string]string{"ttl": "6s"}); err != nil {
		t.Errorf("ttl while the under-store is away: %v", err)
	}
}

// TestSetUFSUnderUse: a request under way ends with the store that it began with.
func TestSetUFSUnderUse(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"f": "1"})
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": s}, testConfig())
	c.mount(t, "/m", "mem://a", nil)
	old := c.m.store.State().Mounts[0]
	_, release, err := c.m.stores.Use(t.Context(), old)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.set(t, "/m", "", map[string]string{"color": "red"}); err != nil {
		t.Fatal(err)
	}
	if opens, closes := s.Handles(); opens != 2 || closes != 0 {
		t.Errorf("while the old store is in use: opened %d times, closed %d times", opens, closes)
	}
	release()
	if opens, closes := s.Handles(); opens != 2 || closes != 1 {
		t.Errorf("after its use: opened %d times, closed %d times", opens, closes)
	}
	// Who resolved its path before the change gets the new store too.
	_, release, err = c.m.stores.Use(t.Context(), old)
	if err != nil {
		t.Fatal(err)
	}
	release()
	if opens, closes := s.Handles(); opens != 2 || closes != 1 {
		t.Errorf("used by a call of before the change: opened %d times, closed %d times", opens, closes)
	}
}

// TestSetUFSAtOnce: calls at the same time lose nothing of each other.
func TestSetUFSAtOnce(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(nil)}, testConfig())
	c.mount(t, "/m", "mem://a", nil)
	want := map[string]string{"ttl": "5s", "verify": "always", "placement": "spread", "color": "red", "max_requests": "1000"}
	var wg sync.WaitGroup
	for key, value := range want {
		wg.Go(func() {
			if _, err := c.set(t, "/m", key, map[string]string{key: value}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := c.m.store.State().Mounts[0].Options; !maps.Equal(want, got) {
		t.Errorf("options %v, want %v", got, want)
	}
}

// TestSetUFSWaitsForWorkers: it returns when the workers have the new options, and
// names those that do not take them.
func TestSetUFSWaitsForWorkers(t *testing.T) {
	t.Parallel()
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(nil)}, testConfig())
	c.mount(t, "/m", "mem://a", nil)
	beat := func(id string, version uint64) {
		t.Helper()
		_, err := c.registry.Heartbeat(t.Context(), &api.HeartbeatRequest{WorkerId: id, StartEpoch: 1, MountsVersion: version})
		if err != nil {
			t.Error(err)
		}
	}
	for _, id := range []string{"quick", "slow"} {
		c.joins(t, id)
		beat(id, 1)
	}
	for i, tc := range []struct {
		takes  []string
		behind []string
	}{{[]string{"quick", "slow"}, nil}, {[]string{"quick"}, []string{"slow"}}} {
		version := uint64(i + 2)
		var wg sync.WaitGroup
		wg.Go(func() {
			must.Eventually(t, "the table has changed", func() bool { return c.m.store.State().MountsVersion == version })
			for _, id := range tc.takes {
				beat(id, version)
			}
		})
		r, err := c.set(t, "/m", "", map[string]string{"ttl": fmt.Sprint(i+1, "s")})
		wg.Wait()
		if err != nil || !cmp.Equal(tc.behind, r.GetBehind()) {
			t.Errorf("behind are %v (%v), want %v", r.GetBehind(), err, tc.behind)
		}
	}
}

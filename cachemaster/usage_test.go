package cachemaster

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"millrace/api"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
)

// TestUsageOfManyFiles has more files than one question to the workers holds. Two workers
// have one byte of each.
func TestUsageOfManyFiles(t *testing.T) {
	t.Parallel()
	const files = 2*listBatch + 1
	sizes := make([]int, files)
	for i := range sizes {
		sizes[i] = 2
	}
	c := start(t, t.TempDir(), map[string]*memufs.Store{"s": memufs.New(tree(sizes...))}, testConfig())
	c.mount(t, "/", "mem://s", nil)
	c.join(t, newFakeWorker(t, "w1"))
	c.join(t, newFakeWorker(t, "w2"))
	check := func(maxFiles int64, want *api.UsageReply) {
		t.Helper()
		got, err := c.ns.Usage(t.Context(), &api.UsageRequest{Path: []byte("/d"), MaxFiles: maxFiles})
		if d := cmp.Diff(want, got, protocmp.Transform()); err != nil || d != "" {
			t.Errorf("with at most %d files: %v\n%s", maxFiles, err, d)
		}
	}
	all := &api.UsageReply{Files: files, Bytes: 2 * files, CachedBytes: files, CopyBytes: files}
	check(0, all)
	check(files, all)
	check(3, &api.UsageReply{Files: 3, Bytes: 6, CachedBytes: 3, CopyBytes: 3, Truncated: true})

	broken := newFakeWorker(t, "w3")
	broken.cachedErr = errs.Corrupt
	c.join(t, broken)
	all.Partial = true
	check(0, all)
	broken.mu.Lock()
	defer broken.mu.Unlock()
	if n := broken.cachedCalls; n != 1 {
		t.Errorf("a worker that fails was asked %d times", n)
	}
}

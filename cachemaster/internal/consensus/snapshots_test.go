package consensus

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"millrace/cachemaster/internal/await"
	"millrace/internal/must"
)

func TestSnapshotsFollowTheSizeOfTheState(t *testing.T) {
	t.Parallel()
	n := startAlone(t)
	defer n.Close()
	n.deps.FSMFiles = []string{"state"}
	file := filepath.Join(n.deps.Dir, "state")
	must.OK(t, os.WriteFile(file, nil, 0o600))
	ended, cancel := context.WithCancel(t.Context())
	cancel() // one round
	for _, c := range []struct {
		size              int64
		between, trailing uint64
	}{{2 * reservedBytes, 8192, 8192}, {1 << 30, 1 << 17, 1 << 20}, {4 << 30, maxSnapshotEntries, 4 << 20}} {
		must.OK(t, os.Truncate(file, c.size))
		n.paceSnapshots(ended, await.SystemClock{})
		if got := n.raft.ReloadableConfig(); got.SnapshotThreshold != c.between || got.TrailingLogs != c.trailing {
			t.Errorf("%d bytes: %+v, want %d and %d", c.size, got, c.between, c.trailing)
		}
	}
}

func TestLargeEntriesShortenTheLog(t *testing.T) {
	t.Parallel()
	const state, each = 1 << 30, 1000
	var g growth
	var now volume
	for _, c := range []struct{ entries, size, between, trailing uint64 }{
		{2_000_000, 100, 1 << 17, 1 << 20},
		{100_000, 16 << 10, 1 << 16, 1 << 16},
		{2_000_000, 100, 1 << 17, 1 << 20},
	} {
		var between, trailing uint64
		for range c.entries / each {
			now = volume{now.entries + each, now.bytes + each*c.size}
			between, trailing = Config{}.snapshotPace(state, g.fitting(now, state))
		}
		if between < c.between || between > c.between*21/20 || trailing < c.trailing || trailing > c.trailing*21/20 || len(g) > 66 {
			t.Errorf("%+v: %d between, %d trailing, %d volumes", c, between, trailing, len(g))
		}
	}
}

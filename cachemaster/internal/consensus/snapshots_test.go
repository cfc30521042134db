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

package consensus

import (
	"context"
	"log/slog"
	"math"
	"os"
	"path/filepath"

	"millrace/cachemaster/internal/await"
)

// A snapshot copies the whole state. So the larger that is, the more entries lie between two
// snapshots, and the more are kept behind one: a follower that has received it needs those
// that were added during the transfer. Neither part of the log needs more bytes than the state has.
const (
	// stateBytesPerEntry is what snapshots may cost each entry.
	stateBytesPerEntry = 8 << 10
	// stateBytesPerTrailingEntry lets a follower catch up if it receives and restores that much
	// of a snapshot for each new entry: 10 MiB a second at 10,000 entries a second.
	stateBytesPerTrailingEntry = 1 << 10
	// maxSnapshotEntries bounds the log that a master reads when it starts.
	maxSnapshotEntries = 1 << 18
)

// snapshotPace returns how many entries lie between two snapshots, and how many are kept behind one.
// The newest fitting entries are as large as the state.
func (c Config) snapshotPace(stateBytes, fitting uint64) (between, trailing uint64) {
	return max(c.SnapshotEntries, min(stateBytes/stateBytesPerEntry, maxSnapshotEntries, fitting)),
		max(c.TrailingEntries, min(stateBytes/stateBytesPerTrailingEntry, fitting))
}

// volume is what this process has stored in the log up to some moment.
type volume struct{ entries, bytes uint64 }

// growth has the volumes of earlier moments, the oldest first.
type growth []volume

// fitting notes the present volume, and returns about how many of the newest entries have so many bytes. If all
// together have less, there is no limit.
func (g *growth) fitting(now volume, bytes uint64) uint64 {
	const steps = 64
	if len(*g) == 0 || now.bytes-(*g)[len(*g)-1].bytes > bytes/steps {
		*g = append(*g, now)
	}
	for len(*g) > 1 && now.bytes-(*g)[1].bytes >= bytes {
		*g = (*g)[1:]
	}
	if oldest := (*g)[0]; now.bytes-oldest.bytes >= bytes {
		return now.entries - oldest.entries
	}
	return math.MaxUint64
}

// RenewSnapshot has a snapshot taken soon.
func (n *Node) RenewSnapshot() { n.snaps.renew.Store(true) }

// paceSnapshots follows the size of the state, and renews the snapshot when that is due, until ctx ends.
func (n *Node) paceSnapshots(ctx context.Context, c await.Clock) {
	for {
		var stateBytes uint64
		for _, name := range n.deps.FSMFiles {
			if info, err := os.Stat(filepath.Join(n.deps.Dir, name)); err == nil && info.Size() > 4*reservedBytes {
				stateBytes += uint64(info.Size())
			}
		}
		old := n.raft.ReloadableConfig()
		next := old
		next.SnapshotThreshold, next.TrailingLogs = n.cfg.snapshotPace(stateBytes, n.growth.fitting(n.logDB.volume(), stateBytes))
		if next != old {
			if err := n.raft.ReloadConfig(next); err != nil {
				n.deps.Log.LogAttrs(ctx, slog.LevelWarn, "snapshots keep their pace", slog.Any("error", err))
			}
		}
		if n.snaps.renew.Load() && n.Snapshot() == nil {
			n.snaps.renew.Store(false)
			n.deps.Log.LogAttrs(ctx, slog.LevelInfo, "a snapshot that is or may be damaged was replaced")
		}
		if await.Sleep(ctx, c, spaceInterval) != nil {
			return
		}
	}
}

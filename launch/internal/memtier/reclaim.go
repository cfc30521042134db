package memtier

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/launch/internal/localdir"
	"millrace/tier"
)

// memoryRecord is the file in a worker's data directory that names its memory tier. Without
// it, moving the data directory would leave the tier behind and leak its memory.
const memoryRecord = "memory_dir"

// reclaim adopts the tier that an earlier start left under another name, or frees it if the
// tier is now off or in a directory of the user. It never touches the other cache
// directories. A failure only costs memory, and is logged.
func (m *Tier) reclaim(ctx context.Context, log *slog.Logger, dataDir string, others []tier.Config) {
	record := filepath.Join(dataDir, memoryRecord)
	recorded, err := os.ReadFile(record)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		log.WarnContext(ctx, "an earlier memory tier may still use memory", "err", err)
	}
	was, own := string(recorded), ""
	if m.own {
		own = m.dir
	}
	for _, old := range []string{was, DefaultDir(dataDir)} {
		named := old == m.dir || slices.ContainsFunc(others, func(c tier.Config) bool { return c.Dir == old })
		if named || !strings.HasPrefix(old, SharedMemory+"/millrace-") {
			continue
		}
		if err := takeOver(old, own); err != nil {
			log.WarnContext(ctx, "cannot free an earlier memory tier", "dir", old, "err", err)
		}
	}
	if was == own {
		return
	}
	if err := daemon.WriteFile(record, []byte(own), 0o600); err != nil {
		log.WarnContext(ctx, "cannot record the memory tier; moving the data directory would leak it", "err", err)
	}
}

// takeOver renames the tier in old to own, or removes it if own exists or is "". A tier that is
// locked is left alone: it belongs to the data directory that this one was copied from.
func takeOver(old, own string) error {
	if localdir.Missing(old) {
		return nil
	}
	if _, err := daemon.PrivateDir(old); err != nil {
		return err
	}
	lock, err := daemon.LockDir(old, "")
	if errors.Is(err, errs.Busy) {
		return nil
	}
	if err != nil {
		return err
	}
	if own != "" && localdir.Missing(own) {
		return errors.Join(os.Rename(old, own), lock.Close())
	}
	return errors.Join(os.RemoveAll(old), lock.Close())
}

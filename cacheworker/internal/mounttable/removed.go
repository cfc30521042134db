package mounttable

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/google/renameio/v2"

	"millrace/cacheworker/internal/statefile"
	"millrace/internal/errs"
)

// removedFile holds the IDs of removed mounts whose pages are still there, as a
// JSON array.
const removedFile = "removed-mounts.json"

// maxRemoved bounds the removed mounts whose pages are kept. Beyond it, pages are
// dropped at once.
const maxRemoved = 1000

// Cache is what the table needs of the tier.
type Cache interface {
	// GiveWay makes the pages of a mount the first to be evicted.
	GiveWay(mountID uint64)
	// TakeBack ends what GiveWay began.
	TakeBack(mountID uint64)
	// Drop gives up the pages of a mount at a path and below it.
	Drop(mountID uint64, path string) (files int, bytes int64, err error)
	// RecallAll asks clients to return all descriptors.
	RecallAll()
}

// removedMounts are the mounts that have left the table. Their pages stay for a while, as
// the first to be evicted, because an under-store that is bound again gets its old mount
// ID.
type removedMounts struct {
	pages    Cache
	keep     time.Duration // how long pages stay
	log      *slog.Logger
	stopping chan struct{}

	name  string    // of the file
	since time.Time // when the last of those that load found was removed

	mu      sync.Mutex
	ids     []uint64                 // as the file has them
	rebound map[uint64]chan struct{} // closed when the mount is bound again
}

func newRemovedMounts(pages Cache, keep time.Duration, log *slog.Logger) *removedMounts {
	return &removedMounts{pages: pages, keep: keep, log: log, stopping: make(chan struct{}), rebound: make(map[uint64]chan struct{})}
}

// load reads what the last run left in dataDir.
func (r *removedMounts) load(dataDir string) error {
	r.name = filepath.Join(dataDir, removedFile)
	err := statefile.Read("read removed mounts", r.name, func(b []byte) error { return json.Unmarshal(b, &r.ids) })
	if err != nil || len(r.ids) == 0 {
		return err
	}
	info, err := os.Stat(r.name)
	if err != nil {
		return errs.Wrap(err, "read removed mounts", r.name)
	}
	r.since = info.ModTime()
	for _, id := range r.ids {
		r.rebound[id] = make(chan struct{})
	}
	return nil
}

// list returns those whose pages are still there.
func (r *removedMounts) list() []uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.ids)
}

// add records mounts before they leave the table, so that a crash in between cannot leave
// orphaned pages.
func (r *removedMounts) add(ids []uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := slices.Clone(r.ids)
	for _, id := range ids {
		if !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	if err := r.write(all); err != nil {
		return err
	}
	for _, id := range ids {
		if r.rebound[id] == nil {
			r.rebound[id] = make(chan struct{})
		}
	}
	return nil
}

// remove takes mounts off the list, because their pages were dropped or they are bound
// again.
func (r *removedMounts) remove(ids ...uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if back := r.rebound[id]; back != nil {
			close(back)
			delete(r.rebound, id)
		}
	}
	return r.write(slices.DeleteFunc(slices.Clone(r.ids), func(id uint64) bool { return slices.Contains(ids, id) }))
}

// write puts the list on the disk. mu is held.
func (r *removedMounts) write(ids []uint64) error {
	if slices.Equal(ids, r.ids) {
		return nil
	}
	b, err := json.Marshal(ids)
	if err != nil {
		return errs.Wrap(err, "encode removed mounts", "")
	}
	if err := renameio.WriteFile(r.name, b, 0o600); err != nil {
		return errs.Wrap(err, "write removed mounts", r.name)
	}
	r.ids = ids
	return nil
}

// expire drops the pages of a mount when its grace period is over. It returns early if the
// mount is bound again or the worker stops; the next run drops what is left.
func (r *removedMounts) expire(id uint64, removed time.Time) {
	r.mu.Lock()
	back, many := r.rebound[id], len(r.ids) > maxRemoved
	r.mu.Unlock()
	if back == nil {
		return
	}
	if left := min(r.keep, r.keep-time.Since(removed)); left > 0 && !many {
		r.pages.GiveWay(id)
		end := time.NewTimer(left)
		defer end.Stop()
		select {
		case <-back:
			r.pages.TakeBack(id)
			r.log.Info("a removed mount is bound again and has its pages", "mount", id)
			return
		case <-r.stopping:
			return
		case <-end.C:
		}
	}
	files, bytes, err := r.pages.Drop(id, "")
	if err == nil {
		r.log.Info("dropped the pages of a removed mount", "mount", id, "files", files, "bytes", bytes)
		err = r.remove(id)
	}
	if err != nil {
		r.log.Warn("dropping the pages of a removed mount", "mount", id, "err", err)
	}
}

package tier

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/internal/vfs"
)

// maxUnproven bounds the pages of a directory that are not yet shown to be on its
// disk. Past it nothing more is kept there.
const maxUnproven = 1 << 18

// partPage names a page of a part.
type partPage struct {
	part *part
	page int64
}

// unproven are the pages of a directory that may not be on its disk. When writeback fails, the
// kernel keeps the page in memory as if it were written, until it needs the memory; from then
// on the page reads as zeros, without an error. A failed sync says that something was lost, but
// not what. So all that was written since the last successful sync becomes suspect. A suspect
// page is verified at each read, its file is not handed out, and the scrubber resolves it
// (resolve.go).
type unproven struct {
	mu      sync.Mutex
	written []partPage             // since the last sync that succeeded began; the next one proves them
	suspect map[partPage]time.Time // since when; they were written before a sync that failed
	some    atomic.Int64           // len(suspect)
	due     chan struct{}          // the scrubber has pages to resolve

	syncs        atomic.Uint64 // begun
	synced       atomic.Uint64 // the last that succeeded
	syncFailures atomic.Int64  // what was checked before one may have been read from memory
}

// begin starts a sync, which proves so many of the pages written.
func (u *unproven) begin() (number uint64, pages int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.syncs.Add(1), len(u.written)
}

// prove ends a sync that succeeded.
func (u *unproven) prove(number uint64, pages int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.written = slices.Delete(u.written, 0, pages)
	u.synced.Store(number)
}

// fail ends a sync that failed, and returns the pages that it makes suspect.
func (u *unproven) fail() []partPage {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.syncFailures.Add(1)
	lost := u.written
	u.written = nil
	u.add(lost...)
	return lost
}

// failPart marks the unsynced pages of a part as suspect, and returns them.
func (u *unproven) failPart(p *part) (lost []partPage) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, k := range u.written {
		if k.part == p {
			lost = append(lost, k)
		}
	}
	u.syncFailures.Add(1)
	u.add(lost...)
	return lost
}

// lastSynced reports whether the last sync succeeded.
func (u *unproven) lastSynced() bool { return u.synced.Load() == u.syncs.Load() }

// add marks pages as suspect. mu is held.
func (u *unproven) add(pages ...partPage) {
	now := time.Now()
	for _, k := range pages {
		if _, known := u.suspect[k]; !known {
			u.suspect[k] = now
		}
	}
	u.some.Store(int64(len(u.suspect)))
	u.wake()
}

// markSuspect marks pages as suspect.
func (u *unproven) markSuspect(pages ...partPage) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.add(pages...)
}

// wrote notes that a page was written, at that count of syncFailures. It reports
// whether the page may be trusted: it may not if a sync failed since.
func (u *unproven) wrote(k partPage, syncFailures int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.syncFailures.Load() != syncFailures {
		u.add(k)
		return false
	}
	u.written = append(u.written, k)
	_, suspect := u.suspect[k]
	return !suspect
}

// trusts reports whether a page that matched its checksum at that count of syncFailures is also
// right on the disk.
func (u *unproven) trusts(k partPage, syncFailures int64) bool {
	return u.syncFailures.Load() == syncFailures && !u.isSuspect(k)
}

func (u *unproven) isSuspect(k partPage) bool {
	if u.some.Load() == 0 {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	_, suspect := u.suspect[k]
	return suspect
}

// since returns when a page became suspect.
func (u *unproven) since(k partPage) time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.suspect[k]
}

// resolve takes a page off the suspects, whether it is good or lost.
func (u *unproven) resolve(k partPage) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.suspect, k)
	u.some.Store(int64(len(u.suspect)))
}

// list returns the suspect pages, by file and offset, which is the cheapest order to read them in.
func (u *unproven) list() []partPage {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.SortedFunc(maps.Keys(u.suspect), func(a, b partPage) int {
		return cmp.Or(cmp.Compare(a.part.serial, b.part.serial), cmp.Compare(a.page, b.page))
	})
}

// forget drops all pages, since the directory has gone offline.
func (u *unproven) forget() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.written = nil
	clear(u.suspect)
	u.some.Store(0)
}

// any reports whether there are suspect pages.
func (u *unproven) any() bool { return u.some.Load() > 0 }

// full reports whether there are so many pages that no more may be written.
func (u *unproven) full() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.written)+len(u.suspect) >= maxUnproven
}

// wake has the scrubber resolve the suspect pages.
func (u *unproven) wake() {
	if u.any() {
		select {
		case u.due <- struct{}{}:
		default:
		}
	}
}

// sync makes durable what was written to the file system. If it fails, nothing
// that was written since the last one is trusted any more. upkeepMu is held.
func (d *dir) sync() error {
	number, pages := d.unproven.begin()
	err := d.lock.SyncFS()
	if err == nil {
		d.unproven.prove(number, pages)
		return nil
	}
	for _, k := range d.unproven.fail() {
		k.part.mu.Lock()
		k.distrust()
		k.part.mu.Unlock()
	}
	d.logLost, d.snapshotDue = true, true
	d.store.recalls.all()
	return err
}

// distrust has the next read of a page compare it with its checksum. part.mu is
// held.
func (k partPage) distrust() {
	if u := k.part.unitOf(k.page); u.hasPage(k.page) {
		u.setVerified(k.page, false)
	}
}

// isUnproven reports whether something was written to f that no sync has proven.
func (d *dir) isUnproven(f *openFile) bool {
	return f.proven.Load() > d.unproven.synced.Load() && d.unsynced.Load() > 0
}

// lostWrite reports whether the kernel failed to write something of f since it was asked last,
// and then marks what was written there as suspect: the next sync may be a second away. It
// waits for no disk. part.mu is held.
func (d *dir) lostWrite(f *openFile) bool {
	if !d.isUnproven(f) || vfs.LostWrite(f.File) == nil {
		return false
	}
	for _, k := range d.unproven.failPart(f.part) {
		k.distrust()
	}
	d.store.recalls.file(f.part.id)
	d.store.upkeepSoon()
	return true
}

// wrote notes that a page was written to f, at that count of syncFailures,
// and reports whether it may be trusted.
func (d *dir) wrote(f *openFile, k partPage, syncFailures int64) bool {
	f.proven.Store(d.unproven.syncs.Load() + 1)
	return d.unproven.wrote(k, syncFailures)
}

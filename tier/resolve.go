package tier

import (
	"context"
	"errors"
	"io/fs"
	"syscall"
	"time"

	"millrace/block"
	"millrace/internal/vfs"
)

// holdersTimeout is how long a page that is in the kernel's memory alone is left there because
// others have its file open. Their descriptors were recalled, which rarely takes longer.
const holdersTimeout = 10 * time.Second

// resolveSuspects verifies the suspect pages. One that is on the disk is trusted again, one
// that is only in the page cache is written again, and one that is in neither is repaired like
// any other damage. If the disk fails a write, the rest waits for the next time.
func (s *scrubber) resolveSuspects(ctx context.Context) {
	for _, k := range s.d.unproven.list() {
		if ctx.Err() != nil || s.d.failure() != nil || !s.resolvePage(ctx, k) {
			return
		}
	}
}

// resolvePage is false if the disk does not take the page.
func (s *scrubber) resolvePage(ctx context.Context, k partPage) (taken bool) {
	d := s.d
	h, want := d.pinPage(k.part, k.page)
	if h == nil {
		d.dropSuspect(k)
		return true
	}
	defer h.Release()
	h.p.mu.Lock()
	f, err := h.open()
	h.p.mu.Unlock()
	if errors.Is(err, fs.ErrNotExist) {
		h.fileGone()
		d.unproven.resolve(k)
		return true
	}
	if err != nil {
		d.ioError("open file to verify suspect pages", err)
		return false
	}
	if s.proves(h, f, k, want) {
		return true
	}
	buf := s.buf[:h.p.geometry().Page(k.page).Length]
	if damage := h.readWhole(f, buf, k.page, want); damage != nil {
		d.unproven.resolve(k) // it is what the disk has
		d.store.stats.checksumErrors.Add(1)
		if h.recordCheck(k.page, want, false, 0) {
			s.repairOrDrop(ctx, h, k, damage, false)
		}
		return true
	}
	written, err := h.writeAgain(k.page, buf, time.Since(d.unproven.since(k)) > holdersTimeout)
	if err != nil {
		return false
	}
	return !written || s.proves(h, f, k, want)
}

// writeAgain writes a page that the kernel has in its memory alone. To get it to the
// disk, it has to be dropped from there first, and for some microseconds whoever reads
// by a descriptor would get what is on the disk. So it is written while nobody else
// has the file open, or when there is no waiting for that.
func (h *Handle) writeAgain(page int64, data []byte, atOnce bool) (written bool, err error) {
	d, p := h.s.dirOf(h.p), h.p
	d.gate.RLock()
	defer d.gate.RUnlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	f, err := h.open()
	if err != nil {
		return false, err
	}
	switch err := d.prove(f); {
	case err == nil:
		defer d.unprove(f)
	case !atOnce:
		return false, nil
	}
	return true, h.rewriteLocked(page, data)
}

// proves reports whether a suspect page is on the disk, and then trusts it again. Newer kernels
// answer EIO for a page that was lost. That is no further error: the sync that failed was
// counted.
func (s *scrubber) proves(h *Handle, f *openFile, k partPage, want uint32) bool {
	d := s.d
	buf := s.buf[:h.p.geometry().Page(k.page).Length]
	syncFailures := d.unproven.syncFailures.Load()
	if n, err := vfs.ReadDisk(f.File, buf, h.p.geometry().Page(k.page).Offset); n < len(buf) || block.Checksum(buf) != want {
		if err != nil && !errors.Is(err, syscall.EIO) {
			d.ioError("read a suspect page from the disk", err)
		}
		return false
	}
	d.unproven.resolve(k)
	h.recordCheck(k.page, want, true, syncFailures)
	return true
}

// dropSuspect forgets a suspect page that has left the store. Handles that
// still have its part find it absent.
func (d *dir) dropSuspect(k partPage) {
	d.gate.RLock()
	defer d.gate.RUnlock()
	p := k.part
	p.mu.Lock()
	defer p.mu.Unlock()
	if u := p.unitOf(k.page); p.has(partDead) && u.hasPage(k.page) {
		d.dropPage(p, u, k.page)
	}
	d.unproven.resolve(k)
}

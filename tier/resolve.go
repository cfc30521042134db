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

// holdersTimeout is how long a page that is in the kernel's memory alone is left
// there because others have its file open. They were asked to give it back, and are
// rarely longer at it.
const holdersTimeout = 10 * time.Second

// resolveDoubts looks at the pages that are in doubt: what is on the disk is trusted
// again, what is in the kernel's memory alone is written again, and what is
// nowhere is repaired as any other damage. A disk that does not take a page is
// left alone until the next time.
func (s *scrubber) resolveDoubts(ctx context.Context) {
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
		d.dropDoubted(k)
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
		d.ioError("open file to look for lost pages", err)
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

// proves ends the doubt about a page that is on the disk. Newer kernels answer EIO for
// a page that was lost. That is no further error: the sync that failed was counted.
func (s *scrubber) proves(h *Handle, f *openFile, k partPage, want uint32) bool {
	d := s.d
	buf := s.buf[:h.p.geometry().Page(k.page).Length]
	doubts := d.unproven.doubts.Load()
	if n, err := vfs.ReadDisk(f.File, buf, h.p.geometry().Page(k.page).Offset); n < len(buf) || block.Checksum(buf) != want {
		if err != nil && !errors.Is(err, syscall.EIO) {
			d.ioError("look for a page on the disk", err)
		}
		return false
	}
	d.unproven.resolve(k)
	h.recordCheck(k.page, want, true, doubts)
	return true
}

// dropDoubted ends the doubt about a page that the store has no more. Handles that
// still have its part find it absent.
func (d *dir) dropDoubted(k partPage) {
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

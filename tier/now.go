package tier

import (
	"os"

	"millrace/block"
	"millrace/internal/vfs"
)

// ReadNow is a non-blocking read: it fills b, which is not empty, with the bytes of f at off,
// and returns their page's checksum. It succeeds only if they lie in one page that is present
// and verified, the backing file is open, the page cache has the bytes, and the part is not
// locked. If ok is false, b is undefined, and the caller falls back on Acquire and ReadAt.
func (s *Store) ReadNow(f File, b []byte, off int64) (crc uint32, ok bool) {
	p := s.lookup(f.ID)
	end := off + int64(len(b))
	if p == nil || off < 0 || end > p.length || (end-1)/block.PageSize != off/block.PageSize || !p.mu.TryLock() {
		return 0, false
	}
	defer p.mu.Unlock() // instead of a pin, for what is done meanwhile is short
	page := off / block.PageSize
	u := p.unitOf(page)
	if p.file == nil || p.has(partDead) || !u.hasPage(page) || !u.isVerified(page) {
		return 0, false
	}
	d := s.dirOf(p)
	if d.slow && off == 0 { // counts for promotion
		return 0, false
	}
	file, err := d.openPart(p) // which it is
	if err != nil || !vfs.ReadCached(file.File, b, off) || d.lostWrite(file) {
		return 0, false
	}
	d.touch(u)
	return u.crcOf(page), true
}

// AcquireNow is Acquire and a non-blocking Section of e, which is at the same offset of the file that it
// returns. If the handle is nil, no use was counted, and the caller falls back on Acquire.
func (s *Store) AcquireNow(f File, e block.Extent) (*Handle, *os.File) {
	if s.lookup(f.ID) == nil { // the first handle of a file decides whether it is a replica
		return nil, nil
	}
	h, err := s.acquire(f, e, false)
	if err != nil {
		return nil, nil
	}
	file, _, ok := h.sectionNow(e.Offset, e.Length)
	if !ok {
		h.Release()
		return nil, nil
	}
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	if !h.p.has(partDead) {
		h.countUse(e)
	}
	return h, file
}

// sectionNow is a non-blocking Section. It succeeds only if the pages are verified, the file is
// open, and the kernel has the range in the page cache or is reading it already.
func (h *Handle) sectionNow(off, n int64) (f *os.File, base int64, ok bool) {
	e := block.Extent{Offset: off, Length: n}
	file := h.openNow(e)
	if file == nil || !vfs.Cached(file.File, off, n) {
		return nil, 0, false
	}
	f, ok = vfs.OSFile(file.File)
	return f, off, ok
}

// openNow returns the open file if e may be sent from it at once.
func (h *Handle) openNow(e block.Extent) *openFile {
	p := h.p
	first, end := p.geometry().PageRange(e)
	if e.Offset < 0 || e.IsEmpty() || e.End() > p.length || first < h.first || end > h.end || h.always {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil || p.has(partDead) || !p.sendable() {
		return nil
	}
	for page := first; page < end; page++ {
		if u := p.unitOf(page); !u.hasPage(page) || !u.isVerified(page) {
			return nil
		}
	}
	f, err := h.open() // which it is
	if err != nil || h.s.dirOf(p).lostWrite(f) {
		return nil
	}
	return f
}

package tier

import "millrace/block"

// Vouch validates a copy that the caller keeps elsewhere, before it serves the bytes of f at
// off. It returns the checksum of their page if that is present and verified, and counts as a
// read of it. If ok is false, the page is no longer cached, is suspect, or is being changed:
// the caller must read from the store.
func (s *Store) Vouch(f File, off int64) (crc uint32, ok bool) {
	p := s.lookup(f.ID)
	if p == nil || off < 0 || off >= p.length || !p.mu.TryLock() {
		return 0, false
	}
	defer p.mu.Unlock()
	page := off / block.PageSize
	u := p.unitOf(page)
	if p.has(partDead) || !u.hasPage(page) || !u.isVerified(page) {
		return 0, false
	}
	d := s.dirOf(p)
	d.touch(u)
	if d.slow && off == 0 {
		s.moves.hit(p, 1)
	}
	return u.crcOf(page), true
}

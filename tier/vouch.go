package tier

import "millrace/block"

// Vouch is for a caller that keeps bytes of f elsewhere and is about to serve those at off:
// it returns the checksum of their page if that is present and was checked, and
// counts as a read of it. False says that the page is not cached any more, is in
// doubt, or is being changed just now: then the store is to be asked for the bytes.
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
	d.orderOf(p).touch(u)
	if d.slow && off == 0 {
		s.moves.hit(p, 1)
	}
	return u.crcOf(page), true
}

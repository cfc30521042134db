package predict

const (
	// sweepRate is how many descriptors are prepared for each access at most. One that is prepared in
	// vain costs a tenth of an open.
	sweepRate = 6
	// minSweep and maxSweep bound the files of one batch.
	minSweep, maxSweep = 8, 64
)

// sweep goes through a directory that is read in any order. A reader of a sample pays little for
// that, and a reader of all files soon finds them ready.
type sweep struct {
	accesses int // in this epoch
	// The indexes in the listing up to which descriptors were prepared, and files fetched.
	prepared, fetched int
}

// sweepCached counts an access, and returns the files whose descriptors are to be prepared for it.
func (p *picker[F]) sweepCached(s *sweep) Batch[F] {
	b, files := Batch[F]{Likelihood: Possible}, len(p.listing.Paths)
	if s.accesses++; s.accesses > files && p.listing.AtEnd { // the next epoch
		*s, p.credit = sweep{accesses: 1}, 0
	}
	// The more were read, the more likely it is that all will be.
	end := min(s.accesses*(s.accesses-2)/2, sweepRate*s.accesses, files, s.prepared+maxSweep)
	if end-s.prepared < minSweep && end < files {
		return b
	}
	for ; s.prepared < end; s.prepared++ {
		if file, size := p.listing.File(s.prepared); size > 0 {
			b.Files = append(b.Files, file)
		}
	}
	return b
}

// sweepUncached returns the files to fetch after a slow access.
func (p *picker[F]) sweepUncached(s *sweep, budget int64) Batch[F] {
	if s.accesses < minAccesses {
		return Batch[F]{}
	}
	b, costs := p.pick(s.fetched, s.fetched+maxSweep, budget, budget, Later)
	s.fetched += len(costs)
	return b
}

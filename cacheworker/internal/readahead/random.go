package readahead

import (
	"math/bits"

	"millrace/block"
)

// A shuffled epoch over one large file, such as an LMDB, reads all of it in no order. So the rest
// of a block is fetched once it has had many misses that no scan explains.

const (
	// fillShare is the part of a block's pages, as its divisor, that separate misses must reach.
	fillShare = 8
	// maxScans is how many scans may pass over a block, at once or one after the other, without
	// being taken for a random reader.
	maxScans = 6
	// zones is into how many parts a block is divided. The order within one does not count, since
	// the requests of a thread pool overtake each other.
	zones = 32
	// maxMissedBlocks bounds the blocks of a file whose misses are counted.
	maxMissedBlocks = 1 << 16
)

// misses are the reads of one block that had to start a fetch, and continued no other read.
type misses struct {
	count             int64
	forward, backward scans
}

// scans are the fewest ascending passes that explain a sequence of zones: a bit for the zone that each has reached.
type scans uint32

// add advances the nearest scan at or before a zone, or begins another. It returns their number.
func (s *scans) add(zone int64) int {
	if nearest := bits.Len32(uint32(*s) << (zones - 1 - zone) >> (zones - 1 - zone)); nearest > 0 {
		*s &^= 1 << (nearest - 1)
	}
	*s |= 1 << zone
	return bits.OnesCount32(uint32(*s))
}

// missed counts a separate miss, and returns its block if that is to be filled. The lock is held.
func (f *File) missed(off int64) (_ block.Extent, fill bool) {
	b := f.geo.Block(f.geo.BlockOf(off))
	if b.Length <= 2*maxScans*block.PageSize { // too few pages for so many scans
		return b, false
	}
	if f.misses == nil || len(f.misses) >= maxMissedBlocks {
		f.misses = make(map[int64]misses)
	}
	m, zone := f.misses[b.Offset], (off-b.Offset)*zones/b.Length
	m.count++
	if min(m.forward.add(zone), m.backward.add(zones-1-zone)) <= maxScans || m.count*fillShare*block.PageSize < b.Length {
		f.misses[b.Offset] = m
		return b, false
	}
	delete(f.misses, b.Offset)
	return b, true
}

package sender

import (
	"iter"

	"millrace/block"
)

// The size of a file is not known while it is written, and an upload has at most 10,000
// parts, of which the store wants one. So parts grow: the small ones reach to 62.5 GiB, the
// medium ones to 437.5 GiB, and the large ones beyond block.MaxWritten.
const (
	SmallPart, smallParts   = 16 << 20, 4000
	mediumPart, mediumParts = 128 << 20, 3000
	largePart               = 1280 << 20

	smallEnd  = SmallPart * smallParts
	mediumEnd = smallEnd + mediumPart*mediumParts

	MaxParts = 9999
)

// Layout divides a file into parts of this size. With zero they grow, which some servers refuse.
type Layout int64

// Even returns the layout of a file whose parts are the smallest possible multiple of unit.
func Even(size, unit int64) Layout {
	most := MaxParts * unit
	return Layout(max((size+most-1)/most, 1) * unit)
}

// Holds reports whether a file of this size needs no more parts than an upload may have.
func (l Layout) Holds(size int64) bool { return l == 0 || size <= int64(l)*MaxParts }

// PartAt returns the number and the extent of the part that has the byte at off.
func (l Layout) PartAt(off int64) (int, block.Extent) {
	first, from, size := 1, int64(0), int64(SmallPart)
	switch {
	case l > 0:
		size = int64(l)
	case off >= mediumEnd:
		first, from, size = 1+smallParts+mediumParts, mediumEnd, largePart
	case off >= smallEnd:
		first, from, size = 1+smallParts, smallEnd, mediumPart
	}
	i := (off - from) / size
	return first + int(i), block.Extent{Offset: from + i*size, Length: size}
}

// Count returns how many parts a file has. An empty file has one.
func (l Layout) Count(size int64) int {
	number, _ := l.PartAt(max(size-1, 0))
	return number
}

// Parts yields the numbers and extents of a file's parts.
func (l Layout) Parts(size int64) iter.Seq2[int, block.Extent] {
	return func(yield func(int, block.Extent) bool) {
		for off := int64(0); ; {
			number, e := l.PartAt(off)
			e.Length = min(e.Length, size-off)
			if off = e.End(); !yield(number, e) || off == size {
				return
			}
		}
	}
}

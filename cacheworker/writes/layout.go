package writes

import "millrace/block"

// The size of a file is not known while it is written, and an upload has at most 10,000
// parts, of which the store wants one. So parts grow: the small ones reach to 62.5 GiB, the
// medium ones to 437.5 GiB, and the large ones beyond block.MaxWritten.
const (
	smallPart, smallParts   = 16 << 20, 4000
	mediumPart, mediumParts = 128 << 20, 3000
	largePart               = 1280 << 20

	smallEnd  = smallPart * smallParts
	mediumEnd = smallEnd + mediumPart*mediumParts

	maxParts = 9999
)

// layout divides a file into parts of this size. With zero they grow, which some servers refuse.
type layout int64

// evenLayout returns the layout with the smallest parts of one size for a file.
func evenLayout(size int64) layout {
	const most = maxParts * smallPart
	return layout(max((size+most-1)/most, 1) * smallPart)
}

// holds reports whether a file of this size needs no more parts than an upload may have.
func (l layout) holds(size int64) bool { return l == 0 || size <= int64(l)*maxParts }

// partAt returns the number and the extent of the part that has the byte at off.
func (l layout) partAt(off int64) (int, block.Extent) {
	first, from, size := 1, int64(0), int64(smallPart)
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

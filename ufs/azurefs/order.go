package azurefs

import (
	"cmp"
	"slices"
	"strings"

	"millrace/ufs/internal/objstore"
)

// Azure orders names by their UTF-16. That is byte order, except that the supplementary characters (from
// U+10000, such as emoji) come before the high ones (U+E000 to U+FFFF, such as full-width letters). So a page in
// byte order ends where a name may belong that the server has not shown, and the next one starts there.

const firstHigh, firstSupplementary = "\uE000", "\U00010000"

// noLimit is greater than all UTF-8.
const noLimit = "\xff"

// These look at the first byte of a character.
func isHigh(b byte) bool          { return b == 0xee || b == 0xef }
func isSupplementary(b byte) bool { return 0xf0 <= b && b <= 0xf4 }

// compareUTF16 compares names as the server does.
func compareUTF16(a, b string) int {
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == b[i]:
		case isHigh(a[i]) && isSupplementary(b[i]), isSupplementary(a[i]) && isHigh(b[i]):
			return cmp.Compare(b[i], a[i])
		default:
			return cmp.Compare(a[i], b[i])
		}
	}
	return cmp.Compare(len(a), len(b))
}

// entry is a blob, or a common prefix.
type entry struct {
	objstore.Object

	name     string // by which it is ordered
	isPrefix bool
}

// cursor is a place in a listing.
type cursor struct {
	from   string // the first name that is wanted
	marker string // continues the server's listing from there; "": that has yet to start
}

func (c cursor) token() string { return c.marker + "\n" + c.from }

func cursorOf(q objstore.Query) cursor {
	if marker, from, ok := strings.Cut(q.Token, "\n"); ok {
		return cursor{from, marker}
	}
	return cursor{from: q.After}
}

// advance returns those entries of the server's page at c that come next in byte order, and the cursor behind them.
// That is nil at the end. marker is that of the server's next page.
func (c cursor) advance(prefix string, entries []entry, marker string) ([]entry, *cursor) {
	entries = slices.DeleteFunc(entries, func(e entry) bool { return compareUTF16(e.name, c.from) < 0 }) // not every server takes a start
	before, behind := c.firstBefore(prefix), noLimit
	if marker != "" && len(entries) == 0 {
		return nil, &cursor{c.from, marker}
	} else if marker != "" {
		behind = c.firstBehind(prefix, slices.MaxFunc(entries, func(a, b entry) int { return compareUTF16(a.name, b.name) }).name)
	}
	entries = slices.DeleteFunc(entries, func(e entry) bool { return e.name < c.from })
	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	limit := min(before, behind)
	n, _ := slices.BinarySearchFunc(entries, limit, func(e entry, name string) int { return strings.Compare(e.name, name) })
	switch {
	case n == len(entries) && marker != "":
		return entries, &cursor{c.from, marker}
	case limit == noLimit:
		return entries, nil
	case n > 0 && limit == behind: // the names that were cut off are likely to be the next
		return entries[:n], &cursor{from: entries[n-1].name + "\x00"}
	default:
		return entries[:n], &cursor{from: limit}
	}
}

// firstBefore returns the least wanted name that the server would list before c.from.
func (c cursor) firstBefore(prefix string) string {
	for i := len(c.from) - 1; i >= len(prefix) && strings.HasPrefix(c.from, prefix); i-- {
		if isHigh(c.from[i]) {
			return c.from[:i] + firstSupplementary
		}
	}
	return noLimit
}

// firstBehind returns the least wanted name that the server would list behind last.
func (c cursor) firstBehind(prefix, last string) string {
	if last < c.from { // it has come to high characters that are not wanted, so it is past their supplementary ones
		return noLimit
	}
	for i := len(prefix); i < len(last); i++ {
		if isSupplementary(last[i]) && last[:i]+firstHigh > c.from {
			return last[:i] + firstHigh
		}
	}
	return last + "\x00"
}

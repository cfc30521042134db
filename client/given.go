package client

import (
	"errors"
	"hash/maphash"
	"slices"

	"millrace/internal/errs"
)

// maxGivenNames bounds the hashes that a listing keeps, at 8 bytes each.
const maxGivenNames = 1 << 20

var errListingCut error = errs.E(errs.Unavailable, "", "", errors.New("the listing was cut off, and is too long to be continued")).WithHint("list the directory again")

// givenNames lets a listing of one directory continue on a new stream. That begins at the start, may have no order,
// and may have gained or lost names. So the names that were given are skipped, not as many as were given.
type givenNames struct {
	seed   maphash.Seed
	hashes []uint64
	sorted int // so many hashes are of earlier streams
	// Beyond maxGivenNames, only a listing in ascending order can continue: after the last name.
	last, previous string // of all streams, and of this one
	unordered      bool
}

// restart comes before each stream.
func (g *givenNames) restart() error {
	if len(g.hashes) == maxGivenNames && g.unordered {
		return errListingCut
	}
	slices.Sort(g.hashes)
	g.sorted, g.previous = len(g.hashes), ""
	return nil
}

// add reports whether a name is new.
func (g *givenNames) add(name string) (bool, error) {
	if g.hashes == nil {
		g.seed = maphash.MakeSeed()
	}
	g.unordered, g.previous = g.unordered || name < g.previous, name
	if g.sorted == maxGivenNames && g.unordered {
		return false, errListingCut
	}
	hash := maphash.String(g.seed, name)
	if _, given := slices.BinarySearch(g.hashes[:g.sorted], hash); given || g.sorted == maxGivenNames && name <= g.last {
		return false, nil
	}
	if len(g.hashes) < maxGivenNames {
		g.hashes = append(g.hashes, hash)
	}
	g.last = max(g.last, name)
	return true, nil
}

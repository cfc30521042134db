package predict

import (
	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
)

// A file that was fetched whole is read by descriptor, unobserved, so a program that turns to reading
// headers would go unnoticed. After sampleEvery such bytes, the last page of one file above sampleSize
// is left out, so that its reads are observed.
const sampleEvery, sampleSize = 256 << 20, 1 << 20

// account says how many bytes may be fetched in a directory.
type account struct {
	credit     int64 // of all files together
	prefix     int64 // of one file
	unobserved int64 // bytes that were assumed to be read since the last sample
}

// learn adjusts the prefix to an access, and returns how many bytes count as read.
func (c *account) learn(a Access) int64 {
	switch a.Prefix {
	case 0:
		assumed := min(a.Size, c.prefix)
		c.unobserved += assumed
		return assumed
	case a.Size:
		c.prefix = max(c.prefix, a.Size)
	default:
		c.prefix = a.Prefix
	}
	return a.Prefix
}

// picker makes the batches of one plan.
type picker[F any] struct {
	*account

	listing Listing[F]
	pending *simplelru.LRU[string, int64]
	perFile int64 // the prefix that this plan takes
}

// pick takes the files from one index of the listing up to another, as far as the credit and free
// bytes of a budget allow. It returns the cost of each index that it has passed.
func (p *picker[F]) pick(from, end int, budget, free int64, likely Likelihood) (b Batch[F], costs []int64) {
	b = Batch[F]{Likelihood: likely, Prefix: wholePages(min(p.perFile, budget/4))}
	for i := from; i < min(end, len(p.listing.Paths)); i++ {
		file, size := p.listing.File(i)
		cost := min(size, b.Prefix)
		sample := p.unobserved >= sampleEvery && size > sampleSize && cost == size
		if cost > min(p.credit, free) || sample && len(b.Files) > 0 {
			break
		}
		if sample { // a batch of its own
			cost = wholePages(size) - block.PageSize
			b.Prefix, end, p.unobserved = cost, i, 0
		}
		if costs = append(costs, cost); cost > 0 {
			b.Files = append(b.Files, file)
			p.credit, free = p.credit-cost, free-cost
			p.pending.Add(p.listing.Paths[i], cost)
		}
	}
	return b, costs
}

// wholePages rounds up to the unit of fetching.
func wholePages(n int64) int64 { return (n + block.PageSize - 1) / block.PageSize * block.PageSize }

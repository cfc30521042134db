package predict

import "slices"

const (
	// maxRuns bounds the runs of one directory that are told apart.
	maxRuns = 16
	// maxAhead is how many files a run is ahead at most.
	maxAhead = 128
	// Threads that share a run may be out of order by minSlack files, and by maxSlack in a long run.
	minSlack, maxSlack = 8, 64
)

// run is a series of accesses in the order of names. It holds paths, not indexes, so that it continues
// from one listing to the next.
type run struct {
	length int    // accesses
	last   string // the highest path among them

	ahead []prediction // after last, ascending
	bytes int64        // their sum

	listedPast string // the end of the last listing whose continuation was requested
	counted    int    // the period of the census that has counted it
}

type prediction struct {
	path  string
	bytes int64
}

func (r *run) established() bool { return r.length >= minAccesses }

// follow enters the access at an index in the run that it continues, or in a new one.
func (d *directory) follow(paths []string, at int) *run {
	i := slices.IndexFunc(d.runs, func(r *run) bool { return at > 0 && r.last == paths[at-1] })
	if i < 0 {
		i = slices.IndexFunc(d.runs, func(r *run) bool {
			// In any order, one of many short runs is often near by chance.
			return (r == d.runs[0] || r.established()) && r.isNear(paths, at)
		})
	}
	if i < 0 {
		i = d.newRun()
	}
	r := d.runs[i]
	copy(d.runs[1:], d.runs[:i])
	d.runs[0] = r
	if r.advance(paths[at]); r.length == minAccesses {
		d.unlisted, d.lists = 0, 0
	}
	return r
}

// newRun adds a run, perhaps in place of the least recently used, and returns its index. An access
// that continues no run counts against the short ones, which may be chance.
func (d *directory) newRun() int {
	for _, r := range d.runs {
		if r.length > 0 && r.length < 2*minSlack {
			r.length--
		}
	}
	i := min(len(d.runs), maxRuns-1)
	d.runs = append(d.runs[:i], &run{})
	return i
}

func (r *run) isNear(paths []string, at int) bool {
	slack := min(max(r.length, minSlack), maxSlack)
	return paths[max(at-slack, 0)] <= r.last && r.last <= paths[min(at+slack, len(paths)-1)]
}

func (r *run) advance(to string) {
	r.length, r.last = r.length+1, max(r.last, to)
	for len(r.ahead) > 0 && r.ahead[0].path <= r.last {
		r.bytes, r.ahead = r.bytes-r.ahead[0].bytes, r.ahead[1:]
	}
}

// needsListing reports, once for each listing, that the run will soon reach its end.
func (r *run) needsListing(paths []string, at int) bool {
	end := paths[len(paths)-1]
	if len(paths)-at > 2*maxAhead || end == r.listedPast {
		return false
	}
	r.listedPast = end
	return true
}

// extend predicts the next files of a run that should be window bytes ahead, or one file, and at most
// budget. It waits until a quarter of that is free, since large batches are cheaper.
func (p *picker[F]) extend(r *run, window, budget int64) Batch[F] {
	window = min(max(window, wholePages(p.perFile)), budget)
	files := min(maxWaste*r.length, maxAhead)
	if len(r.ahead) > files*3/4 || r.bytes > window*3/4 {
		return Batch[F]{}
	}
	front := r.last
	if len(r.ahead) > 0 {
		front = r.ahead[len(r.ahead)-1].path
	}
	from, found := slices.BinarySearch(p.listing.Paths, front)
	if found {
		from++
	}
	b, costs := p.pick(from, from+files-len(r.ahead), budget, window-r.bytes, Next)
	for i, cost := range costs {
		r.ahead, r.bytes = append(r.ahead, prediction{p.listing.Paths[from+i], cost}), r.bytes+cost
	}
	return b
}

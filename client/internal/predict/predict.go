// Package predict decides which files are read ahead. A [Predictor] is a function of the accesses
// and listings that it is given: it reads no clock, and knows neither workers nor descriptors.
//
// It recognizes two patterns in a directory. A run goes through the files in the order of their
// names, as tar does, and is predicted to continue (run.go). A data loader reads all files in any
// order, so a sweep goes through the listing, a few files for each access (sweep.go).
//
// Of each file it takes as much of the beginning as was read of earlier ones, so that a scan of
// headers does not download whole files. Read-ahead within the file does the rest.
//
// Invariants:
//   - Every fetch is paid from a credit that accesses earn: the bytes that were predicted and not
//     read are at most twice those that were read.
//   - Concurrent runs share one budget of bytes, and use no more of it than their rate needs (window.go).
//   - Memory is bounded, and an access looks at a bounded part of its listing.
//
// # Read-ahead
//
// Across files. Mounts and gateways tell the owners which files will be read, on any host. Go programs turn this
// on with Client.ReadAhead. It begins after four files of a directory:
//   - In the order of names: the next files, enough for about half a second of reading. That is at most 128 files
//     for a reader, and for all readers of a mount or gateway 128 MiB or an eighth of the smallest cache. The
//     reading host fills its replicas ahead too, while it has free space. Without a cached listing, about 1,000
//     names are listed ahead at a time, after eight reads that took more than 10 ms.
//   - In any order: the rest of the directory, while reads take 10 to 500 ms and an eighth of the owner's cache is
//     free. A mount needs the whole listing in its entry_cache; a gateway knows the first 65,536 names.
//
// Of each file, as much of the beginning is fetched as was read of earlier ones, up to 16 MiB. So a scan of
// headers fetches only headers. A lost hint costs time only.
package predict

import (
	"path"
	"slices"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
)

// MaxPrefix is the most that is predicted of one file, in bytes.
const MaxPrefix = 64 * block.PageSize

const (
	// maxWaste is how many bytes may be fetched in vain for each one that was read.
	maxWaste = 2
	// minAccesses is how many accesses make a pattern.
	minAccesses = 4
	// firstListAt is after how many slow accesses outside of any listing one is requested. Each further
	// request takes four times as many, until a run is found.
	firstListAt = 8
	// An access is slow from slowWait on. From congestedWait on, more requests would only add to a queue.
	slowWait, congestedWait = 10 * time.Millisecond, 500 * time.Millisecond

	maxDirs    = 4096
	maxPending = 1 << 16
	maxRecent  = 256
)

// Access is the use of one file by a program.
type Access struct {
	Path string
	Size int64
	// Prefix is how many bytes of the file's beginning were read, up to MaxPrefix. It is 0 if the
	// reads were not observed, as with passthrough.
	Prefix int64
	Waited time.Duration // the longest wait for a worker
	At     time.Time
	// Batched says that its descriptor came with others, so that a sweep would save nothing.
	Batched bool
}

// slow reports whether the access seems to have waited for a distant under-store.
func (a Access) slow() bool { return a.Waited >= slowWait }

// Listing is a contiguous part of a directory. The zero value stands for an unknown directory.
type Listing[F any] struct {
	Paths []string // ascending
	// File returns the file at an index of Paths. A size of 0 means that there is nothing to fetch.
	File func(i int) (file F, size int64)
	// AtStart and AtEnd say that the directory has nothing before, and nothing after, these paths.
	AtStart, AtEnd bool
}

// Likelihood says how much a prediction may cost.
type Likelihood int

// The likelihoods.
const (
	Next     Likelihood = iota // worth evicting other files
	Later                      // worth fetching into free space
	Possible                   // worth a descriptor, if the file is cached
)

// Batch is a group of predicted files.
type Batch[F any] struct {
	Files      []F
	Likelihood Likelihood
	Prefix     int64 // how many bytes to fetch of each at most
}

// Plan is what to do after an access.
type Plan[F any] struct {
	Batches []Batch[F]
	List    bool // list the files that follow the accessed one
}

func (p *Plan[F]) add(b Batch[F]) {
	if len(b.Files) > 0 {
		p.Batches = append(p.Batches, b)
	}
}

// Predictor follows accesses to files of type F. It is not safe for concurrent use.
type Predictor[F any] struct {
	dirs    *simplelru.LRU[string, *directory]
	pending *simplelru.LRU[string, int64] // the bytes paid for files that were predicted and not yet accessed
	recent  *simplelru.LRU[string, int64] // the bytes credited for the latest files
	window  window
	// finished has the last run that reached the end of its directory, and that directory's account.
	finished *directory
}

// directory is how one directory is read.
type directory struct {
	account

	runs  []*run // the most recently used first
	sweep sweep

	cold     bool // an access was slow
	unlisted int  // slow accesses outside of any listing
	lists    int  // listings that were requested for those
}

// New returns a predictor that has seen nothing.
func New[F any]() *Predictor[F] {
	p := &Predictor[F]{}
	p.dirs, _ = simplelru.NewLRU[string, *directory](maxDirs, nil) // fails only for a size below one
	p.pending, _ = simplelru.NewLRU[string, int64](maxPending, nil)
	p.recent, _ = simplelru.NewLRU[string, int64](maxRecent, nil)
	return p
}

// Observe enters an access. l is the best known listing of its directory, and budget how many bytes
// all runs together may be ahead.
func (p *Predictor[F]) Observe(a Access, l Listing[F], budget int64) (plan Plan[F]) {
	at, listed := slices.BinarySearch(l.Paths, a.Path)
	d := p.directory(a.Path, listed && l.AtStart && at == 0)
	d.cold = d.cold || a.slow()
	// A short read limits only later plans: many programs check a header, and then open the file again.
	b := picker[F]{listing: l, account: &d.account, pending: p.pending, perFile: max(d.prefix, a.Prefix)}
	predicted, repeated := p.credit(d, a)
	if repeated {
		return plan
	}
	inOrder := false
	if !listed {
		plan.List = a.slow() && d.needsListing()
	} else if r := d.follow(l.Paths, at); r.established() {
		inOrder = predicted || r.last == a.Path
		runs := p.window.count(r)
		plan.add(b.extend(r, p.window.size()/runs, budget/runs))
		plan.List = d.cold && !l.AtEnd && r.needsListing(l.Paths, at)
		if l.AtEnd && at == len(l.Paths)-1 {
			p.finished = &directory{account: d.account, runs: []*run{r}}
			d.credit, d.runs[0] = 0, &run{length: minAccesses, last: a.Path} // for threads that lag behind
		}
	}
	if !inOrder && !a.Batched && l.AtStart {
		plan.add(b.sweepCached(&d.sweep))
		if a.slow() && a.Waited < congestedWait {
			plan.add(b.sweepUncached(&d.sweep, budget))
		}
	}
	return plan
}

// directory returns the state of a file's directory. A run that has finished one directory continues
// at the first file of a new one.
func (p *Predictor[F]) directory(file string, first bool) *directory {
	name := path.Dir(file)
	d, ok := p.dirs.Get(name)
	switch {
	case ok:
		return d
	case first && p.finished != nil:
		d, p.finished = p.finished, nil
		d.runs[0].last = file
	default:
		d = &directory{prefix: block.PageSize}
	}
	p.dirs.Add(name, d)
	return d
}

// credit enters an access in its directory's account. repeated means that the file was accessed a
// moment ago, which is no evidence of a pattern.
func (p *Predictor[F]) credit(d *directory, a Access) (predicted, repeated bool) {
	used := d.learn(a)
	paid, predicted := p.pending.Peek(a.Path)
	p.pending.Remove(a.Path)
	before, recent := p.recent.Peek(a.Path)
	if repeated = recent && !predicted && !a.slow(); !repeated {
		before = 0
	}
	p.recent.Add(a.Path, max(used, before))
	p.window.consume(max(used-before, 0), a.At)
	d.credit += maxWaste*max(used-before, 0) + min(used, paid)
	return predicted, repeated
}

// needsListing counts a slow access outside of any listing, and reports whether to request one.
func (d *directory) needsListing() bool {
	if d.unlisted++; d.unlisted < firstListAt<<(2*d.lists) {
		return false
	}
	d.lists++
	return true
}

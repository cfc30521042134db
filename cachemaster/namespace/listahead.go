package namespace

import (
	"context"
	"errors"
	"math/bits"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// A program that walks a tree looks up the files of a directory one by one, and one
// listing answers for all of them. After a few lookups of names of one directory
// that no cache could answer, the directory is listed once, for all who ask
// for its names meanwhile and until the answer is no longer fresh. The listing
// is bounded, so that a prefix of millions of keys costs a few requests more
// and no others until then.
//
// In a directory that is being written, every new file is preceded by a lookup of its name.
// There one listing of up to max_listing_entries is worth its price, and it is not
// repeated for the sake of the files that were written since.
//
// Clients make a similar choice (package siblings), but only prefetch. Here lookups wait
// for the listing and are answered from it.

const (
	// maxCountedDirs bounds the directories whose lookups are counted: 200 bytes
	// and a path each. What is forgotten is counted anew.
	maxCountedDirs = 16 << 10
	// listTimeout bounds a lookup's wait for the listing of its directory; one
	// that waited for so long asks by itself.
	listTimeout = 500 * time.Millisecond
	// maxScans bounds the listings for the lookups' sake that are under way.
	maxScans = 64
	// manyLookups is how many lookups come before a listing beyond list_ahead_entries.
	manyLookups = 32
	// manyRemovals is how many removals of unlisted files come before a listing.
	manyRemovals = 4
)

// siblings counts the lookups of directories, and knows those that are listed
// for the lookups' sake. It is safe for concurrent use.
type siblings struct {
	mu    sync.Mutex
	dirs  *simplelru.LRU[statKey, *dirLookups]
	scans int // under way
}

// dirLookups is what is remembered of a directory.
type dirLookups struct {
	until   time.Time // then all of this is forgotten
	lookups int       // that asked the under-store
	// futile says that the directory was too long to list, or could not be.
	futile bool
	scan   *scan // the listing under way, if there is one

	absent bool   // futile, since there was no such directory
	cut    bool   // futile, since it has more than list_ahead_entries
	wrote  uint64 // the stamp of the last write below it, as of the last lookup
	busy   bool   // it was written between two lookups

	removals uint // of files that no cached listing had
}

func newSiblings() *siblings {
	// NewLRU fails for a size below one only.
	dirs, _ := simplelru.NewLRU[statKey, *dirLookups](maxCountedDirs, nil)
	return &siblings{dirs: dirs}
}

// of returns what is remembered of a directory. The lock is held.
func (s *siblings) of(key statKey, now time.Time, window time.Duration) *dirLookups {
	d, ok := s.dirs.Get(key)
	if !ok || !now.Before(d.until) {
		next := &dirLookups{until: now.Add(window)}
		if ok {
			next.scan = d.scan
		}
		d = next
		s.dirs.Add(key, d)
	}
	return d
}

// ended enters the end of a directory's listing. One that failed is not tried
// again until then.
func (s *siblings) ended(key statKey, p *scan, err error, then time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scans--
	d, ok := s.dirs.Peek(key)
	if !ok || d.scan != p {
		return
	}
	d.scan, d.lookups, d.futile = nil, 0, err != nil
	d.absent, d.cut = errors.Is(err, errs.NotFound), errors.Is(err, errEnough) && !p.long
	if p.long && errors.Is(err, errEnough) {
		d.until = then.Add(restFor * time.Minute)
	}
	if err != nil && !errors.Is(err, errEnough) && then.Before(d.until) {
		d.until = then
	}
}

// fromSiblings answers a lookup of a path by the listing of its directory, if
// that is worth it; otherwise the under-store is to be asked, as it always is for a name
// that no listing shows.
func (n *Namespace) fromSiblings(ctx context.Context, index uint64, m fsm.Mount, rel string) (statAnswer, bool) {
	if n.cfg.ListAheadLooks == 0 || unlisted(rel) {
		return statAnswer{}, false
	}
	dir, name := splitPath(rel)
	key := keyOf(m, dir)
	expires, _ := n.freshness(m)
	n.siblings.mu.Lock()
	d := n.siblings.of(key, n.now(), n.valid(expires))
	p := d.scan
	if p == nil {
		// A listing may have ended since the cache was asked.
		if answer, ok := n.known(m, rel); ok {
			n.siblings.mu.Unlock()
			return answer, true
		}
		worth, long := n.worthListing(d, m, dir)
		if !worth || n.siblings.scans >= maxScans {
			d.lookups++
			n.siblings.mu.Unlock()
			return statAnswer{}, false
		}
		p = n.listAhead(ctx, index, m, key, long)
		if p == nil {
			d.futile = true
			n.siblings.mu.Unlock()
			return statAnswer{}, false
		}
		d.scan = p
		n.siblings.scans++
	}
	n.siblings.mu.Unlock()
	if n.valid(p.expires) == 0 || n.cache.invalidated.within(p.origin, rel) { // it began too early
		return statAnswer{}, false
	}
	if p.long && n.now().Sub(p.origin.at) > listTimeout {
		return statAnswer{}, false
	}
	return p.wait(ctx, name)
}

// Removing enters that the file p is about to be removed. One that no cached listing has costs a
// lookup, by the mount or by the leader. After a few of those their directory is listed in the
// background, and again each time their number has doubled, since more may have been written.
func (n *Namespace) Removing(ctx context.Context, p string) {
	st := n.state()
	m, rel, ok := resolve(st, p)
	expires, keep := n.freshness(m)
	if !ok || !keep || n.cfg.ListAheadLooks == 0 || n.cache.listsChild(versionOf(m), rel) {
		return
	}
	dir, _ := splitPath(rel)
	key := keyOf(m, dir)
	n.siblings.mu.Lock()
	defer n.siblings.mu.Unlock()
	d := n.siblings.of(key, n.now(), n.valid(expires))
	d.removals++
	if d.removals < manyRemovals || bits.OnesCount(d.removals) > 1 || d.futile || d.scan != nil || n.siblings.scans >= maxScans {
		return
	}
	if d.scan = n.listAhead(ctx, st.Index, m, key, false); d.scan != nil {
		n.siblings.scans++
	}
}

// Writing enters that names are made in a directory under write-back. It is listed in the background,
// so that new names need no lookups, also during an outage.
func (n *Namespace) Writing(ctx context.Context, dir Place) {
	m := dir.Mount
	expires, keep := n.freshness(m)
	if !keep || n.cfg.ListAheadLooks == 0 || n.isAway(m) || n.cache.tellsOfOthers(versionOf(m), dir.Path) {
		return
	}
	key := statKey{mount: m.ID, changed: m.Changed, path: dir.Path}
	n.siblings.mu.Lock()
	defer n.siblings.mu.Unlock()
	if d := n.siblings.of(key, n.now(), n.valid(expires)); !d.futile && d.scan == nil && n.siblings.scans < maxScans {
		if d.scan = n.listAhead(ctx, n.state().Index, m, key, false); d.scan != nil {
			n.siblings.scans++
		}
	}
}

// worthListing reports whether a directory is to be listed now for the lookups' sake, and
// whether beyond list_ahead_entries. The lock of the siblings is held.
func (n *Namespace) worthListing(d *dirLookups, m fsm.Mount, dir string) (worth, long bool) {
	if ufs.Writable(m.Options) {
		listed := n.cache.tellsOfOthers(versionOf(m), dir)
		if wrote := n.cache.invalidated.written.LastWithin(Absolute(string(m.Path), dir)); wrote != d.wrote {
			d.wrote, d.busy = wrote, d.busy || d.lookups > 0
			d.futile = d.futile && !d.absent
			if listed { // it is listed again when the writing has ended
				d.lookups = 0
			}
		}
		if listed && !d.futile || d.cut && d.busy {
			return d.lookups >= manyLookups, true
		}
	}
	return !d.futile && d.lookups >= n.cfg.ListAheadLooks, false
}

// listAhead starts the listing of a directory to answer lookups of its
// files; nil if that cannot be.
func (n *Namespace) listAhead(ctx context.Context, index uint64, m fsm.Mount, key statKey, long bool) *scan {
	most := n.cfg.listAheadEntries()
	if long {
		most = n.cfg.MaxListingEntries
	}
	r, err := n.joinListing(ctx, index, m, key.path, false, most)
	if err != nil {
		return nil
	}
	p := newScan(r.l)
	p.long = long
	_, err = n.detached.start(ctx, n.cfg.UFSTimeout.Std(), func(ctx context.Context) {
		defer r.leave()
		err := p.follow(ctx, r)
		if errors.Is(err, errEnough) && n.unchanged(m, index) {
			n.cache.putPart(versionOf(m), p.origin, key.path, p.all, false, p.expires)
		}
		n.siblings.ended(key, p, err, n.now().Add(n.cfg.FreshnessTTL.Std()))
		p.end(err == nil)
	})
	if err != nil {
		r.leave()
		return nil
	}
	return p
}

// listAheadEntries returns how long a listing for the sake of lookups may be.
func (c Config) listAheadEntries() int {
	return min(c.ListAheadEntries, c.MaxListingEntries)
}

// scan is a listing of a directory that answers lookups of its names. It is safe
// for concurrent use.
type scan struct {
	origin  origin
	expires time.Time
	absence time.Time // as of listing
	long    bool      // it may go beyond list_ahead_entries

	all []ufs.Info // what came so far; of the follower alone until the end

	mu       sync.Mutex
	seen     map[string]int      // name -> index in all
	hidden   map[string]struct{} // names that the listing left out
	waiting  map[string][]chan scanAnswer
	done     bool
	complete bool // once it is done: what was not seen does not exist
}

type scanAnswer struct {
	answer statAnswer
	ok     bool
}

func newScan(l *listing) *scan {
	return &scan{origin: l.origin, expires: l.expires, absence: l.absence, seen: make(map[string]int), hidden: make(map[string]struct{}), waiting: make(map[string][]chan scanAnswer)}
}

// follow reads the listing to its end and answers whom it can.
func (p *scan) follow(ctx context.Context, r *listingReader) error {
	for {
		infos, leftOut, err := r.next(ctx)
		if err == nil {
			err = failureIn(leftOut)
		}
		if err != nil || len(infos)+len(leftOut) == 0 {
			return err
		}
		p.add(infos, leftOut)
	}
}

func (p *scan) add(infos []ufs.Info, leftOut []ufs.LeftOut) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range leftOut {
		_, name := splitPath(leftOut[i].Path)
		p.hidden[name] = struct{}{}
	}
	for i := range infos {
		_, name := splitPath(infos[i].Path)
		p.seen[name] = len(p.all)
		p.all = append(p.all, infos[i])
		for _, ch := range p.waiting[name] {
			ch <- scanAnswer{statAnswer{info: infos[i], expires: p.expires}, true}
		}
		delete(p.waiting, name)
	}
}

// end answers the lookups that still wait.
func (p *scan) end(complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done, p.complete = true, complete
	for name, chs := range p.waiting {
		for _, ch := range chs {
			ch <- p.missing(name)
		}
	}
	clear(p.waiting)
}

// missing answers for a name that was not seen, after the end.
func (p *scan) missing(name string) scanAnswer {
	if _, hidden := p.hidden[name]; hidden || !p.complete {
		return scanAnswer{}
	}
	return scanAnswer{statAnswer{expires: p.absence, err: notThere(name), inferred: true}, true}
}

// wait returns the listing's answer about a name; false if it has none, or
// not in time.
func (p *scan) wait(ctx context.Context, name string) (statAnswer, bool) {
	p.mu.Lock()
	if i, ok := p.seen[name]; ok {
		defer p.mu.Unlock()
		return statAnswer{info: p.all[i], expires: p.expires}, true
	}
	if p.done {
		defer p.mu.Unlock()
		a := p.missing(name)
		return a.answer, a.ok
	}
	ch := make(chan scanAnswer, 1) // whoever answers does not wait
	p.waiting[name] = append(p.waiting[name], ch)
	p.mu.Unlock()
	timeout := time.NewTimer(listTimeout)
	defer timeout.Stop()
	select {
	case a := <-ch:
		return a.answer, a.ok
	case <-timeout.C:
	case <-ctx.Done():
	}
	return statAnswer{}, false
}

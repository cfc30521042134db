package namespace

import (
	"errors"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// walkShare is which part of the metadata cache one recursive listing fills
// at most, so that a walk over everything does not push out all else.
const walkShare = 4

// gatherer keeps in the metadata cache what a recursive listing finds, by
// directory: whoever loads a tree reads it next. A recursive listing does not
// show empty directories, so it tells what is there, never what is not.
//
// All paths below a directory come one after the other in a recursive
// listing, so that the directories that are not complete are those above the
// last path.
type gatherer struct {
	n       *Namespace
	mount   fsm.Mount
	origin  origin
	all     bool      // no file was passed over so far
	expires time.Time // as of the start
	left    int64     // bytes of the cache that may be filled yet
	open    []gathered
	area    *area // the same files as key ranges
}

// gathered is what was found in one directory.
type gathered struct {
	dir      string
	children []ufs.Info
}

// newGatherer begins a listing of the directory rel; nil if nothing of the
// mount may be kept.
func (n *Namespace) newGatherer(index uint64, m fsm.Mount, rel string) *gatherer {
	expires, keep := n.freshness(m)
	if !keep {
		return nil
	}
	g := &gatherer{
		n: n, mount: m, origin: n.origin(m, index), expires: expires,
		left: n.cache.bound / walkShare, open: []gathered{{dir: rel}}, area: &area{dir: rel, dirs: 1},
	}
	g.beginRange("")
	return g
}

// beginRange ends the last key range, and begins one that reaches to the end of the tree.
func (g *gatherer) beginRange(after string) {
	a := g.area
	if len(a.ranges) > 0 {
		a.ranges[len(a.ranges)-1].last = after
	}
	a.ranges = append(a.ranges, &keyRange{
		after: after, last: dirKey(a.dir) + afterAll, origin: g.origin, until: g.origin.at.Add(g.n.Lifetime(g.mount)), unused: namesPerList,
	})
}

// seesAll says whether the listing brings every file.
func (g *gatherer) seesAll(all bool) {
	if g != nil {
		g.all = all
	}
}

// watch returns leftOut, which may be nil, such that the gatherer learns of failures.
func (g *gatherer) watch(leftOut func(ufs.LeftOut)) func(ufs.LeftOut) {
	if leftOut == nil {
		return nil
	}
	return func(o ufs.LeftOut) {
		if !errors.Is(o.Err, errs.Unsupported) {
			g.seesAll(false)
		}
		leftOut(o)
	}
}

// add enters a file, in the order of the listing.
func (g *gatherer) add(info ufs.Info) {
	if g == nil || g.left <= 0 || info.Marker {
		return
	}
	dir, _ := splitPath(info.Path)
	for !nspath.Within("/"+dir, "/"+g.top().dir) {
		g.close()
	}
	for g.top().dir != dir {
		// The directories between: each is a child of the one above it.
		next := ufs.Join(g.top().dir, child(dir, g.top().dir))
		g.child(ufs.Info{Path: next, Type: ufs.Dir})
		g.open = append(g.open, gathered{dir: next})
		g.area.dirs++
	}
	g.child(info)
	if g.area.files++; g.area.files%namesPerList == 0 {
		g.beginRange(info.Path)
	}
}

func (g *gatherer) top() *gathered { return &g.open[len(g.open)-1] }

func (g *gatherer) child(info ufs.Info) {
	g.left -= int64(metaListingCost + len(info.Path) + len(info.Tag) + attrCost(&info))
	g.top().children = append(g.top().children, info)
}

// close ends the innermost directory.
func (g *gatherer) close() {
	d := g.top()
	if len(d.children) > 0 && g.n.unchanged(g.mount, g.origin.index) {
		g.n.cache.putPart(versionOf(g.mount), g.origin, d.dir, d.children, g.all && g.left > 0, g.expires)
	}
	g.open = g.open[:len(g.open)-1]
}

// end keeps what is left, also of a listing that broke off.
func (g *gatherer) end() {
	g.seesAll(false)
	g.finish()
}

// finish keeps what is left of a listing that came to its end.
func (g *gatherer) finish() {
	for g != nil && len(g.open) > 0 {
		g.close()
	}
	if g != nil && g.all && g.left > 0 && g.n.listsRanges(g.mount) {
		g.n.areas.walked(g.mount, g.area)
	}
}

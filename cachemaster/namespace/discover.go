package namespace

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Each binding writes its attribute index at its own root, so the line of an object may be in any directory above
// it, also above the root of this binding. Those directories are searched before the object is described. A listing
// shows what a directory has; otherwise the search costs one HEAD, beside the request for the object.

const (
	// maxSearched bounds the directories of a mount whose last search is remembered.
	maxSearched = 256 << 10
	// searchPause is the least time between two searches of a directory that had no index. Nobody waits for the second.
	searchPause = time.Minute
)

// search is the outcome of one.
type search struct {
	key   lookupKey // the invalidations at that time
	at    time.Time
	found bool
}

// places returns where indexes may be that have lines for the children of dir; with outer, only above the mount.
func (l *linkWalk) places(dir string, outer bool) (all []attrindex.Place) {
	if !ufskind.Of(l.mount.URI).Bucket {
		return nil
	}
	_, prefix := ufskind.Split(l.mount.URI)
	for up := prefix; up != ""; {
		up, _ = ufs.Split(up)
		all = append(all, attrindex.Place{Dir: up, Outer: strings.TrimPrefix(prefix[len(up):], "/") + "/"})
	}
	if !outer && !l.x.isUsed(l.mount) { // else refreshIndex sees to it
		all = append(all, attrindex.Place{})
	}
	for ; dir != ""; dir, _ = ufs.Split(dir) {
		all = append(all, attrindex.Place{Dir: dir})
	}
	return all
}

// beginSearch begins what search waits for.
func (l *linkWalk) beginSearch(ctx context.Context, dir string) {
	for _, p := range l.places(dir, false) {
		l.begin(ctx, p, 0)
	}
}

// search reads the indexes in and above dir, unless they are fresh.
func (l *linkWalk) search(ctx context.Context, dir string) error {
	return l.await(ctx, l.places(dir, false), 0)
}

// searchAbove is search without dir itself.
func (l *linkWalk) searchAbove(ctx context.Context, dir string) error {
	above, _ := ufs.Split(dir)
	return l.await(ctx, l.places(above, dir == ""), 0)
}

// searchSoon reads those again that were found, if they are a second old.
func (l *linkWalk) searchSoon(ctx context.Context, dir string) {
	_ = l.await(ctx, l.places(dir, false), indexPause) // what was read before is used on
}

// searchListed searches for the indexes that a list of dir has not shown before the object at p, since they come
// later in its order or before its start. It reports whether the object is an index itself.
func (l *linkWalk) searchListed(ctx context.Context, dir, p string, info *ufs.Info, opts *ufs.ListOptions) (isIndex bool, _ error) {
	parent, name := ufs.Split(p)
	if info.Attr != nil || info.Marker {
		return false, nil
	}
	if isIndex = name == attrindex.Name && info.Type == ufs.File; isIndex {
		if last, _ := l.x.searched.Peek(parent); !last.found {
			l.x.searched.Remove(parent)
		}
		return true, l.search(ctx, parent)
	}
	if !l.listed {
		l.listed = true
		var err error
		if opts.After != "" || opts.Prefix != "" {
			err = l.search(ctx, parent)
		} else {
			err = l.searchAbove(ctx, dir)
		}
		if err != nil {
			return false, err
		}
	}
	return false, l.pass(ctx, dir, p)
}

// pass notes that a list of dir has come to p without an index in the directories on the way, where that comes first
// in its order. It searches the others.
func (l *linkWalk) pass(ctx context.Context, dir, p string) error {
	for len(p) > len(dir) {
		up, name := ufs.Split(p)
		if name < attrindex.Name {
			return l.search(ctx, up)
		}
		l.noIndexIn(up)
		p = up
	}
	return nil
}

// Passed is told of each key that a recursive list of dir, which began after a key, has taken from the under-store itself.
// That saves the searches of the directories in which it has come past the place of the index.
func (n *Namespace) Passed(m fsm.Mount, dir, after, key string) {
	l := n.walkOf(m)
	for p := strings.TrimSuffix(key, "/"); l.x != nil && len(p) > len(dir); p, _ = ufs.Split(p) {
		switch up, name := ufs.Split(p); {
		case name == attrindex.Name && p == key:
			if last, _ := l.x.searched.Peek(up); !last.found {
				l.x.searched.Add(up, search{}) // which is outdated
			}
		case name > attrindex.Name && ufs.Join(up, attrindex.Name) > after:
			l.noIndexIn(up)
		}
	}
}

// noIndexIn notes that a directory has none, unless it was searched.
func (l *linkWalk) noIndexIn(dir string) {
	if !l.x.searched.Contains(dir) {
		l.x.searched.ContainsOrAdd(dir, l.searchNow(dir, ufs.Join(dir, attrindex.Name)))
	}
}

// searchNow returns the outcome of a search that begins now and finds nothing. name is the path whose invalidation outdates it.
func (l *linkWalk) searchNow(id, name string) search {
	now := search{key: l.n.lookupKey(l.index, l.mount, name), at: l.n.now()}
	now.key.path = "search of " + id
	return now
}

// await searches places. One that was searched before counts as unchanged if the under-store does not answer.
func (l *linkWalk) await(ctx context.Context, places []attrindex.Place, maxAge time.Duration) error {
	var first, again []*flight[error]
	for _, p := range places {
		switch f, known := l.begin(ctx, p, maxAge); {
		case f == nil:
		case known || l.mount.Back != nil: // whose tree answers while the bucket is unreachable
			again = append(again, f)
		default:
			first = append(first, f)
		}
	}
	for _, f := range first {
		failure, err := f.wait(ctx)
		if err != nil {
			return err
		} else if failure != nil {
			return &UFSError{Err: failure}
		}
	}
	for _, f := range again {
		soon, cancel := context.WithTimeout(ctx, outageTimeout)
		failure, err := f.wait(soon)
		if cancel(); cmp.Or(err, failure) != nil && ctx.Err() == nil {
			l.n.beginOutage(ctx, l.mount)
			break
		}
	}
	return ctx.Err()
}

// begin begins the search of a place if that is due, and returns it if it is to be waited for. known says that there
// was one before. maxAge, unless it is 0, replaces the time for which an index that was found is fresh.
func (l *linkWalk) begin(ctx context.Context, p attrindex.Place, maxAge time.Duration) (_ *flight[error], known bool) {
	n, m, x := l.n, l.mount, l.x
	id, name := p.Dir, ufs.Join(p.Dir, attrindex.Name)
	if p.Outer != "" {
		id, name = "/"+p.Dir, attrindex.Name // a sync of the mount covers it
	}
	now := l.searchNow(id, name)
	last, known := x.searched.Get(id)
	valid := known && last.key == now.key
	if valid && n.isFresh(m, last, maxAge) || n.isAway(m) && (known || m.Back != nil) {
		return nil, known
	}
	if p.Outer == "" && !last.found && n.isKnownMissing(m, name) {
		x.searched.Add(id, now)
		return nil, known
	}
	f := n.indexReads.start(ctx, now.key, n.cfg.UFSTimeout.Std(), func(ctx context.Context) (err error) {
		if now.found, err = n.searchPlace(ctx, m, x, p, known); err == nil {
			x.searched.Add(id, now)
		}
		if !known && p.Outer == "" && p.Dir != "" { // a range would have saved it
			n.countLookup(m, statAnswer{info: ufs.Info{Path: name, Type: ufs.File}, err: err})
		}
		return err
	})
	if valid && !last.found {
		return nil, known
	}
	return f, known
}

func (n *Namespace) isKnownMissing(m fsm.Mount, p string) bool {
	answer, ok := n.known(m, p)
	return ok && errors.Is(answer.err, errs.NotFound) && m.Freshness != fsm.FreshAlways
}

func (n *Namespace) isFresh(m fsm.Mount, last search, maxAge time.Duration) bool {
	switch age := n.now().Sub(last.at); {
	case last.found && maxAge > 0:
		return age < maxAge
	case last.found:
		return age < max(n.Lifetime(m), indexPause) || m.Freshness == fsm.FreshNever
	default:
		return age < max(n.Lifetime(m), searchPause) || m.Freshness == fsm.FreshNever
	}
}

// searchPlace asks the under-store. told says that clients may have answers from before.
func (n *Namespace) searchPlace(ctx context.Context, m fsm.Mount, x *mountIndex, p attrindex.Place, told bool) (found bool, _ error) {
	found, changed, err := x.Search(ctx, p, n.opener(m.ID, n.stores.useBucket))
	if attrindex.IsLasting(err) {
		n.stores.log.WarnContext(ctx, warnUnread, "path", string(m.Path), "error", err)
		err = nil // see withoutIndex
	}
	switch {
	case err != nil || !found:
		return false, err
	case told:
		n.linesChanged(m, changed)
	}
	defer x.news.Add(1)
	return true, n.enter(ctx, m, x) // from now on its modes count
}

package namecache

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"

	"millrace/client"
	"millrace/internal/errs"
)

// ListFunc is given each entry of a directory, and when it was requested. It returns false to stop.
type ListFunc func(e *client.Entry, asked time.Time) bool

// List lists a directory: from the cache if that has a valid listing, unless anew is set, and else
// from the masters. end says that add was given all entries.
func (c *Cache) List(ctx context.Context, dir string, anew bool, add ListFunc) (end bool, err error) {
	var given []string // from the cache, before it lost the listing
	if !anew {
		stopped := false
		served := c.listCached(ctx, dir, func(e *client.Entry, asked time.Time) bool {
			given = append(given, e.Path)
			stopped = !add(e, asked)
			return !stopped
		})
		if served {
			return !stopped, nil
		}
	}
	slices.Sort(given)
	return c.listMasters(ctx, dir, 0, func(e *client.Entry, asked time.Time) bool {
		_, skip := slices.BinarySearch(given, e.Path)
		return skip || add(e, asked)
	})
}

// listCached lists a directory from the cache. It reports false if the cache has no valid
// listing, or loses it on the way.
func (c *Cache) listCached(ctx context.Context, dir string, add ListFunc) bool {
	l := c.whole.of(dir)
	if l == nil || l.partial || !time.Now().Before(l.until) || c.invalidated.Within(dir, l.asked) || c.relists(ctx, l) {
		return false
	}
	for _, p := range l.paths {
		a, ok := c.Peek(p)
		switch {
		case !ok || l.spoilt.Load():
			return false
		case a.Entry == nil: // it was removed since
		case !add(a.Entry, a.Asked):
			return true
		}
	}
	return true
}

// relists reports whether a listing whose entries are valid is to be asked for again, since
// names may have been added. While no master answers, it serves on.
func (c *Cache) relists(ctx context.Context, l *listing) bool {
	now := time.Now()
	if l.relist.IsZero() || now.Before(l.relist) {
		return false
	}
	dir := &client.Entry{Path: l.dir, Dir: true, ValidUntil: l.until}
	_, err := c.Confirm(ctx, l.dir, now, dir)
	return !ServesStale(errs.KindOf(err), dir)
}

// listMasters lists a directory from the masters, puts the entries into the
// cache, and calls add with each until that returns false. end says that all
// of them were there. prefetch is as in client.ListOptions.
func (c *Cache) listMasters(ctx context.Context, dir string, prefetch int, add ListFunc) (end bool, err error) {
	var until time.Time // zero while nothing came, or when nothing may be kept
	whole := c.whole.begin(dir)
	defer func() {
		if !end {
			c.whole.end(whole, time.Time{}, time.Time{})
		}
	}()
	first, asked := true, time.Now()
	var failure error // of a name that should have been listed
	leave := func(o client.LeftOut) {
		if o.Failed && failure == nil {
			failure = o.Err
		}
		if path.Clean(o.Path) == o.Path { // else nobody can ask for it
			whole.hide(o.Path)
		}
	}
	for e, err := range c.source.List(ctx, dir, client.ListOptions{WithTickets: true, LeftOut: leave, Prefetch: prefetch}) {
		if err = cmp.Or(failure, err); err != nil {
			return false, err
		}
		if first || listedUntil(e).Before(until) {
			first, until = false, listedUntil(e)
		}
		if whole.relist.IsZero() {
			whole.relist = e.CompleteUntil
		}
		if !ValidName(path.Base(e.Path)) {
			continue
		}
		c.put(e, asked, whole)
		if !add(e, asked) {
			return false, nil
		}
	}
	if failure != nil {
		return false, failure
	}
	whole.partial = prefetch > 0 && !whole.relist.IsZero() && !whole.relist.After(time.Now())
	c.whole.end(whole, until, asked.Add(absentFor))
	return true, nil
}

// listedUntil returns how long a listing is right about the name of an entry.
func listedUntil(e *client.Entry) time.Time {
	if IsTreeFile(e) {
		return e.CompleteUntil
	}
	return e.ValidUntil
}

// CountMiss counts a lookup in dir that needs a master. After a few of them the directory is
// listed in the background, which answers for its other names.
func (c *Cache) CountMiss(dir string, now time.Time) {
	names := c.siblings.Look(dir, now)
	if names == 0 {
		return
	}
	c.background(func(ctx context.Context) {
		kept := true
		_, err := c.listMasters(ctx, dir, names, func(e *client.Entry, _ time.Time) bool {
			kept = time.Now().Before(listedUntil(e))
			names--
			return names > 0 && kept
		})
		c.siblings.Listed(dir, err != nil || !kept)
	})
}

package namespace

import (
	"context"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/ufs"
)

// The files of a key range (ranges.go) and their directories enter the cache as if each had been
// looked up. So a range tells what is there, never what is not.

// listsRanges reports whether m may have areas.
func (n *Namespace) listsRanges(m fsm.Mount) bool {
	return n.cfg.ListAheadLooks > 0 && listsAhead(m) > 0
}

// countLookup enters what the under-store has answered about one path.
func (n *Namespace) countLookup(m fsm.Mount, answer statAnswer) {
	if answer.err != nil || !n.listsRanges(m) {
		return
	}
	price := 1
	if answer.info.Type == ufs.Dir {
		price += listPrice // it takes a LIST to find one
	}
	n.areas.lookedUp(m, answer.info.Path, price, n.now(), n.Lifetime(m))
}

// fromRange answers a lookup by listing the range of the path, if that is worth it.
func (n *Namespace) fromRange(ctx context.Context, m fsm.Mount, rel string) (statAnswer, bool) {
	if dir, _ := splitPath(rel); n.cache.tellsOfOthers(versionOf(m), dir) { // it was written since, and more will be
		return statAnswer{}, false
	}
	if _, ok := n.cover(ctx, m, rel); !ok {
		return statAnswer{}, false
	}
	return n.known(m, rel)
}

// cover returns a fresh range that includes a key. It waits at most listTimeout for listings.
func (n *Namespace) cover(ctx context.Context, m fsm.Mount, key string) (keyRange, bool) {
	began := n.now()
	for try := 0; ; try++ {
		r, fresh := n.approach(ctx, m, key, try > 0)
		if fresh || r.done == nil {
			return r, fresh
		}
		select {
		case <-r.done:
		case <-time.After(listTimeout - max(n.now().Sub(began), n.now().Sub(r.began))):
			return r, false
		case <-ctx.Done():
			return r, false
		}
	}
}

// approach returns the fresh range of a key, or else one whose listing is worth waiting for, or
// the zero value.
//
// Nobody knows how many keys lie in a gap between two ranges. So it is listed from its start, which
// closes a small one. If that was tried in vain, it is split by a listing behind the key.
func (n *Namespace) approach(ctx context.Context, m fsm.Mount, key string, tried bool) (_ keyRange, fresh bool) {
	s, now := n.areas, n.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.around(m, key, now)
	if !a.on() {
		return keyRange{}, false
	}
	r := a.before(key)
	if r == nil {
		r = &keyRange{}
	}
	within := key <= r.last
	switch {
	case within && now.Before(r.until) && !n.cache.invalidated.outdates(r.origin, a.dir, ufs.Dir):
		return *r, true
	case within && r.done != nil:
	case !a.busy(now) || a.credit < listPrice || a.running >= listsAhead(m):
		r = nil
	case within:
		n.buy(ctx, m, a, r)
	case tried:
		n.buy(ctx, m, a, s.insert(a, key, now))
		r = nil
	case a.credit < gapPrice:
		r = nil
	case r.done == nil:
		r = s.insert(a, r.last, now)
		n.buy(ctx, m, a, r)
	}
	if r == nil {
		return keyRange{}, false
	}
	return *r, false
}

// buy spends credit on the listing of r, which may be nil. The lock of the areas is held.
func (n *Namespace) buy(ctx context.Context, m fsm.Mount, a *area, r *keyRange) {
	if r != nil {
		a.credit -= listPrice
		n.startRange(ctx, m, a, r)
	}
}

// startRange starts the listing of r, unless the master is stopping. The lock of the areas is held.
func (n *Namespace) startRange(ctx context.Context, m fsm.Mount, a *area, r *keyRange) {
	s := n.areas
	_, err := n.detached.start(ctx, n.cfg.UFSTimeout.Std(), func(ctx context.Context) {
		got, dirs, err := n.listRange(ctx, m, a.dir, r.after)
		s.mu.Lock()
		defer s.mu.Unlock()
		close(r.done)
		*r = got
		a.running, a.files, a.dirs = a.running-1, a.files+got.unused, a.dirs+dirs
		switch {
		case Passing(err):
			a.offUntil = n.now().Add(min(n.Lifetime(m), n.cfg.FreshnessTTL.Std()))
		case err != nil || !s.suits(a.files, a.dirs):
			a.offUntil = n.now().Add(restFor * n.cfg.FreshnessTTL.Std())
		default:
			a.dropWithin(r)
		}
	})
	if err == nil {
		r.began, r.done = n.now(), make(chan struct{})
		a.running++
	}
}

// listRange caches what one request brings of the tree at dir. dirs is how many directories begin there.
func (n *Namespace) listRange(ctx context.Context, m fsm.Mount, dir, after string) (r keyRange, dirs int, _ error) {
	expires, _ := n.freshness(m)
	r = keyRange{after: after, last: after, origin: n.origin(m, n.state().Index), until: n.now().Add(n.valid(expires))}
	store, release, err := n.stores.Use(ctx, m)
	if err != nil {
		return r, 0, err
	}
	defer release()
	keys := 0
	for info, err := range store.List(ctx, dir, ufs.ListOptions{Recursive: true, Flat: true, Markers: true, After: after, Want: namesPerList}) {
		if err != nil {
			return r, dirs, err
		}
		n.Passed(m, dir, after, info.Key())
		// A directory whose name sorts before the range may be a file too.
		for p, _ := splitPath(info.Key()); p > after && p != dir && !strings.HasPrefix(r.last, p+"/"); p, _ = splitPath(p) {
			n.cache.putAhead(versionOf(m), r.origin, ufs.Info{Path: p, Type: ufs.Dir}, expires)
			dirs++
		}
		if r.last = info.Key(); !info.Marker {
			n.cache.putAhead(versionOf(m), r.origin, info, expires)
			r.unused++
		}
		if keys++; keys == namesPerList {
			return r, dirs, nil
		}
	}
	r.last = dirKey(dir) + afterAll
	return r, dirs, ctx.Err()
}

// putAhead keeps a name that nobody has asked for yet. It never replaces a fresh answer that
// differs: that may be the newer one, and clients may have it.
func (c *metaCache) putAhead(mount mountVersion, o origin, info ufs.Info, expires time.Time) {
	e := newStatEntry(o, info.Path, info, true, expires)
	e.ahead = true
	c.mu.Lock()
	defer c.mu.Unlock()
	old, ok := c.answer(mount, info.Path)
	if !ok || old.info.Type == info.Type && !contradicts(&info, &old.info) && !old.ofListing && old.origin.at.Before(o.at) {
		c.add(metaKey{mount: mount, path: info.Path}, e)
	}
}

// renewRange is renew for a range.
func (n *Namespace) renewRange(ctx context.Context, m fsm.Mount, due renewal) {
	dir, after, _ := strings.Cut(due.key.path, rangeMark)
	expires, _ := n.freshness(m)
	var done <-chan struct{}
	n.areas.mu.Lock()
	if a, _ := n.areas.byDir.Peek(keyOf(m, dir)); a.on() {
		if i, ok := a.search(after); ok && a.ranges[i].done == nil && n.renewals.take(due) {
			n.startRange(ctx, m, a, a.ranges[i])
			done = a.ranges[i].done
		}
	}
	n.areas.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
		n.renewals.listed(m, due.key.path, namesPerList, expires)
	case <-ctx.Done():
	}
}

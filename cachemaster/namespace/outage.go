package namespace

import (
	"context"
	"errors"
	"iter"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// Writers under write-back go on while the under-store is away. So where the tree or an expired
// listing has an answer, a call waits for the under-store only briefly, and during an outage not at all.

const (
	outageTimeout = 2 * time.Second
	// outageValid is for how long such an answer may be used, and the pause between two probes.
	outageValid = time.Second
	// outageAge bounds the age of such an answer. What was uploaded since must still be in the tree.
	outageAge = 20 * time.Hour
)

func (n *Namespace) isAway(m fsm.Mount) bool {
	_, away := n.outages.Load(m.ID)
	return away
}

// beginOutage has an under-store count as away until it answers a probe.
func (n *Namespace) beginOutage(ctx context.Context, m fsm.Mount) {
	if _, known := n.outages.LoadOrStore(m.ID, true); known {
		return
	}
	_, err := n.detached.start(ctx, 0, func(ctx context.Context) {
		defer n.outages.Delete(m.ID)
		for n.unchanged(m, m.Changed) {
			if _, err := n.Below(ctx, Place{Mount: m}); !Passing(err) || wait.For(ctx, outageValid) != nil {
				return
			}
		}
	})
	if err != nil {
		n.outages.Delete(m.ID)
	}
}

// Recheck comes before a file under write-back is written or renamed. It has the cache and the tree learn
// what the under-store has there now, unless that is unreachable or a change of the file is pending.
func (n *Namespace) Recheck(ctx context.Context, p string) {
	at, _ := n.PlaceOf(p)
	if at.Mount.Back == nil || n.isAway(at.Mount) {
		return
	}
	soon, cancel := context.WithTimeout(ctx, outageTimeout)
	defer cancel()
	if _, err := n.Stat(soon, p, true); ctx.Err() == nil && Passing(err) {
		n.beginOutage(ctx, at.Mount)
	}
}

// statBelow asks the under-store about a name. With away the answer is not from there.
func (o overlayProvider) statBelow(ctx context.Context, index uint64, m fsm.Mount, h *Held, fresh bool) (_ statAnswer, away bool, _ error) {
	n, at := o.below.n, Place{m, h.Path}
	if _, known := n.known(m, h.Path); known && !fresh {
		answer, err := o.below.stat(ctx, index, at, false)
		return answer, false, err
	}
	if dir, _ := splitPath(h.Path); dir == h.Nearest && h.HasKeys && !h.exists() && !fresh {
		n.Writing(ctx, Place{m, dir})
	}
	fallback, ok := n.cache.lastAnswer(versionOf(m), h.Path)
	if !ok && !h.exists() && (!h.Own || fallback.info.Type == ufs.File) {
		answer, err := o.below.stat(ctx, index, at, fresh)
		return answer, false, err
	}
	if !n.isAway(m) {
		soon, cancel := context.WithTimeout(ctx, outageTimeout)
		defer cancel()
		answer, err := o.below.stat(soon, index, at, fresh)
		if ctx.Err() != nil || !Passing(err) && !Passing(answer.err) {
			return answer, false, err
		}
		n.beginOutage(ctx, m)
	}
	if fallback.expires = n.now().Add(outageValid); !ok {
		fallback.err = notThere(h.Path)
	}
	return fallback, true, nil
}

// lastAnswer returns that p was a directory or was missing, also if that has expired.
func (c *metaCache) lastAnswer(mount mountVersion, p string) (_ statAnswer, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.lastEntry(metaKey{mount: mount, path: p}, p); e != nil {
		if !e.found {
			return statAnswer{err: notThere(p)}, true
		}
		return statAnswer{info: e.info}, e.info.Type == ufs.Dir
	}
	dir, _ := splitPath(p)
	e := c.lastEntry(metaKey{mount: mount, path: dir, list: true}, p)
	if e == nil {
		return statAnswer{}, false
	}
	if child := e.child(p); child != nil {
		return statAnswer{info: *child}, child.Type == ufs.Dir
	}
	_, wrong := e.contradicted[p]
	return statAnswer{err: notThere(p)}, !e.part && !wrong && !e.leavesOut(p)
}

// lastListing returns a whole listing of a directory, also one that has expired.
func (c *metaCache) lastListing(mount mountVersion, dir string) *metaEntry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.lastEntry(metaKey{mount: mount, path: dir, list: true}, dir); e != nil && !e.part {
		return e
	}
	return nil
}

// lastEntry returns an entry that may have expired, unless p itself was changed since. The lock is held.
func (c *metaCache) lastEntry(k metaKey, p string) *metaEntry {
	if e, ok := c.lru.Peek(k); ok && c.now().Sub(e.origin.at) < outageAge && !c.invalidated.announced(e.origin, p, ufs.Dir) {
		return e
	}
	return nil
}

// listBelow lists a directory of the under-store. It sets *away before it yields anything that is not
// from there. A directory that the tree has may be missing.
func (o overlayProvider) listBelow(ctx context.Context, index uint64, m fsm.Mount, h *Held, q listQuery, away *bool) iter.Seq2[File, error] {
	n := o.below.n
	return func(yield func(File, error) bool) {
		var last *metaEntry
		if !q.opts.Recursive {
			last = n.cache.lastListing(versionOf(m), h.Path)
		}
		own := h.exists() && h.Own
		if *away = h.exists() && h.New; *away {
			return
		}
		if _, fresh := n.cache.listing(versionOf(m), h.Path); last == nil && !own || fresh && last != nil || !n.isAway(m) {
			if o.tryListing(ctx, index, m, h, q, last != nil || own, yield) {
				return
			}
			n.beginOutage(ctx, m)
		}
		if *away = true; last != nil {
			old := &metaEntry{expires: n.now().Add(outageValid), children: last.children, byKey: last.byKey, leftOut: last.leftOut, marker: last.marker}
			give := func(f File, err error) bool { // what was written since is in the tree, or is gone
				return err == nil && overtakes(&n.cache.invalidated.written, last.origin.wrote, last.origin.root, f.Info.Path, ufs.Dir) || yield(f, err)
			}
			(&orderedList{n: n, mount: m, dir: h.Path, opts: q.opts, leftOut: q.leftOut, yield: give}).cached(old)
		}
	}
}

// tryListing returns false, and has yielded nothing, if it may give up on an under-store that is away.
func (o overlayProvider) tryListing(ctx context.Context, index uint64, m fsm.Mount, h *Held, q listQuery, mayGiveUp bool, yield func(File, error) bool) bool {
	listing, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(outageTimeout, cancel)
	if !mayGiveUp {
		silence.Stop()
	}
	defer silence.Stop()
	for f, err := range o.below.list(listing, index, Place{m, h.Path}, q) {
		if mayGiveUp && ctx.Err() == nil && (!silence.Stop() || Passing(err)) {
			return false
		}
		if mayGiveUp = false; h.exists() && (errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir)) || !yield(f, err) {
			break
		}
	}
	return true
}

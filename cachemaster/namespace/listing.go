package namespace

import (
	"context"
	"errors"
	"sync"
	"time"

	"millrace/ufs"
)

// listing is one pass over a directory of an under-store that several callers
// may follow. It holds what came so far, and what could not be shown; once that
// is more than its bound it admits no further callers, forgets what all of them
// have read, and goes on no faster than the slowest of them. It ends early when
// no caller wants more.
type listing struct {
	bound   int
	origin  origin
	expires time.Time // of the answer, should it be kept
	absence time.Time // and of what it lacks

	mu      sync.Mutex
	items   tail[ufs.Info]
	leftOut tail[ufs.LeftOut]
	marker  *ufs.Info // of the directory; it comes before the first item
	readers map[*listingReader]struct{}
	long    bool // more than bound
	stale   bool // it may have what is gone
	enough  bool // it is ending early
	done    bool
	err     error
	waiting int
	wake    chan struct{} // closed and replaced when something changed
	cancel  context.CancelFunc
}

// listingReader is one caller that follows a listing.
type listingReader struct {
	l       *listing
	pos     int  // in the items
	leftOut int  // and in what was left out
	most    int  // items that it wants; 0: all
	markers bool // the directory's marker counts as one of them
}

// tail is a list that grows and whose beginning may be forgotten.
type tail[T any] struct {
	items []T
	base  int // number of the first
}

// end returns how many there are, the forgotten ones among them.
func (t *tail[T]) end() int { return t.base + len(t.items) }

// from returns the items from a number on.
func (t *tail[T]) from(n int) []T { return t.items[n-t.base : len(t.items) : len(t.items)] }

// forget forgets the items before a number; false if there are none.
func (t *tail[T]) forget(n int) bool {
	if n == t.base {
		return false
	}
	// A new array: callers hold parts of the old one.
	t.items = append([]T(nil), t.from(n)...)
	t.base = n
	return true
}

// errEnough ends a listing of which nobody wants more.
var errEnough = errors.New("nobody wants more of the listing")

func newListing(bound int, o origin, expires, absence time.Time) *listing {
	return &listing{bound: bound, origin: o, expires: expires, absence: absence, readers: make(map[*listingReader]struct{}), wake: make(chan struct{})}
}

// replay returns a reader of a cached listing.
func replay(e *metaEntry) *listingReader {
	l := newListing(0, e.origin, e.expires, e.relist)
	l.items.items, l.leftOut.items, l.marker, l.done = e.children, e.leftOut, e.marker, true
	r, _ := l.join(0)
	return r
}

// join admits a caller that wants so many items, or all for 0; false if it
// comes too late to see all.
func (l *listing) join(most int) (*listingReader, bool) {
	return l.joinWith(ufs.ListOptions{Want: most})
}

func (l *listing) joinWith(opts ufs.ListOptions) (*listingReader, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.long || l.enough || (l.done && l.err != nil) {
		return nil, false
	}
	if l.cancel != nil && len(l.readers) == 0 && !l.done {
		return nil, false // its last caller left: it is being canceled
	}
	r := &listingReader{l: l, most: opts.Want, markers: opts.Markers}
	l.readers[r] = struct{}{}
	return r, true
}

// leave ends a caller's interest; without any, the pass ends.
func (r *listingReader) leave() {
	r.l.mu.Lock()
	defer r.l.mu.Unlock()
	delete(r.l.readers, r)
	if len(r.l.readers) == 0 && r.l.cancel != nil {
		r.l.cancel()
	}
	r.l.changed()
}

// changed wakes the waiters. The lock is held.
func (l *listing) changed() {
	if l.waiting > 0 {
		close(l.wake)
		l.wake = make(chan struct{})
		l.waiting = 0
	}
}

// wait releases the lock until something changed.
func (l *listing) wait(ctx context.Context) error {
	l.waiting++
	wake := l.wake
	l.mu.Unlock()
	defer l.mu.Lock()
	select {
	case <-wake:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// next returns what came since the last call and what was left out, waiting for
// either; nothing at the end.
func (r *listingReader) next(ctx context.Context) ([]ufs.Info, []ufs.LeftOut, error) {
	l := r.l
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		if r.pos < l.items.end() || r.leftOut < l.leftOut.end() {
			infos, leftOut := l.items.from(r.pos), l.leftOut.from(r.leftOut)
			r.pos, r.leftOut = l.items.end(), l.leftOut.end()
			if l.long {
				l.changed()
			}
			return infos, leftOut, nil
		}
		if l.done {
			return nil, nil, l.err
		}
		if err := l.wait(ctx); err != nil {
			return nil, nil, err
		}
	}
}

// add enters one more item. It fails when ctx ends while it waits for the
// slowest caller, and with errEnough.
func (l *listing) add(ctx context.Context, info ufs.Info) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.awaitSpace(ctx); err != nil {
		return err
	}
	if info.Marker {
		l.marker = new(info)
	} else {
		l.items.items = append(l.items.items, info)
		l.changed()
	}
	for r := range l.readers {
		got := l.items.end()
		if r.markers && l.marker != nil {
			got++
		}
		if r.most == 0 || r.most > got {
			return nil
		}
	}
	if len(l.readers) > 0 {
		l.enough = true
		return errEnough // before the under-store is asked for more
	}
	return nil
}

// leaveOut enters a name that cannot be shown. It is lost when ctx ends first,
// which the next item is told.
func (l *listing) leaveOut(ctx context.Context, o ufs.LeftOut) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.awaitSpace(ctx) != nil {
		return
	}
	l.leftOut.items = append(l.leftOut.items, o)
	l.changed()
}

// awaitSpace waits until one more item fits. The lock is held.
func (l *listing) awaitSpace(ctx context.Context) error {
	if len(l.items.items)+len(l.leftOut.items) < l.bound {
		return nil
	}
	l.long = true
	for !l.trim() {
		if err := l.wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// trim forgets what every caller has read, and reports whether that freed space.
func (l *listing) trim() bool {
	pos, leftOut := l.items.end(), l.leftOut.end()
	for r := range l.readers {
		pos, leftOut = min(pos, r.pos), min(leftOut, r.leftOut)
	}
	items := l.items.forget(pos)
	return l.leftOut.forget(leftOut) || items
}

// whole returns everything, if all of it came and is still there, and nothing
// failed.
func (l *listing) whole(err error) (all []ufs.Info, leftOut []ufs.LeftOut, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.items.items, l.leftOut.items, err == nil && !l.long && !l.stale && failureIn(l.leftOut.items) == nil
}

// dirMarker returns the marker of the directory, or nil. It is known once next has returned.
func (l *listing) dirMarker() *ufs.Info {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.marker
}

// distrust keeps the listing out of the cache: a name was looked up meanwhile, and the listing
// may show what was there before.
func (l *listing) distrust() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stale = true
}

// end ends the pass.
func (l *listing) end(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done, l.err = true, err
	l.changed()
}

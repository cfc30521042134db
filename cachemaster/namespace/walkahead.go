package namespace

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/cachemaster/fsm"
	"millrace/ufs"
)

// A program such as find lists one directory after the other, and waits for the under-store
// each time. So the directories that follow in depth-first order are listed into the cache
// ahead of it, as ordinary shared listings.
//
// Listings of a directory, its children and its siblings that follow each other closely are
// one tree walk. It stays within the part of the tree that the program has shown interest in:
// no deeper than that has been, and among siblings only after it has listed two of them.
//
// Requests are paid for with credit. Each request that the program waited for earns two, and
// a listing that it uses is refunded. So the window grows until the program no longer waits,
// and at most twice as many requests are in vain as were used.

const (
	// walkAfter is how many listings a program waits for before any is made ahead of it.
	walkAfter = 8
	// walkIdle is the longest pause within a tree walk.
	walkIdle = 2 * time.Second
	// maxWalkedDirs bounds the directories that are remembered: some 300 bytes and a path each.
	maxWalkedDirs = 16 << 10
	// maxListsAhead bounds the listings of one mount that are under way.
	maxListsAhead = 32
	// aheadShare is the part of max_requests, as its divisor, that bounds them too: other
	// requests queue behind them for at most that part of a second.
	aheadShare = 10
)

// treeWalks knows the tree walks by their directories. mu guards all that it leads to.
type treeWalks struct {
	mu      sync.Mutex
	dirs    *simplelru.LRU[statKey, *walkedDir]
	running map[uint64]int // listings under way, by mount ID
}

// treeWalk is the progress of one program, or of several in the same directories.
type treeWalk struct {
	last   time.Time    // when it listed a directory
	depth  int          // of its deepest directory
	pages  int          // requests that one listing ahead may take
	waits  int          // listings that it waited for
	credit int          // requests that may be made ahead
	open   []*walkedDir // directories with subdirectories left to list, in post-order
}

// walkedDir is a directory of a tree walk.
type walkedDir struct {
	walk  *treeWalk
	key   statKey
	after string // the subdirectory that was listed last, by the program or ahead of it
	ahead origin // of the listing that was made ahead, until it is used
}

func newTreeWalks() *treeWalks {
	// NewLRU fails for a size below one only.
	dirs, _ := simplelru.NewLRU(maxWalkedDirs, func(_ statKey, d *walkedDir) {
		if i, ok := d.walk.search(d.key.path); ok {
			d.walk.open = slices.Delete(d.walk.open, i, i+1)
		}
	})
	return &treeWalks{dirs: dirs, running: make(map[uint64]int)}
}

// forget ends all tree walks.
func (t *treeWalks) forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dirs.Purge()
}

// of returns a directory as one of w.
func (t *treeWalks) of(w *treeWalk, key statKey) *walkedDir {
	d, ok := t.dirs.Get(key)
	if !ok || d.walk != w {
		t.dirs.Remove(key) // Add would replace it without telling the callback
		d = &walkedDir{walk: w, key: key}
		t.dirs.Add(key, d)
	}
	return d
}

// walkOf returns the tree walk that one of the directories is in, or a new one.
func (t *treeWalks) walkOf(now time.Time, keys ...statKey) *treeWalk {
	for _, key := range keys {
		if d, ok := t.dirs.Peek(key); ok && now.Sub(d.walk.last) < walkIdle {
			return d.walk
		}
	}
	return &treeWalk{}
}

// search returns where a directory stands in open, or would.
func (w *treeWalk) search(dir string) (int, bool) {
	return slices.BinarySearchFunc(w.open, endOf(dir), func(d *walkedDir, end string) int {
		return strings.Compare(endOf(d.key.path), end)
	})
}

// descend has the subdirectories of d listed, if the program goes that deep.
func (w *treeWalk) descend(d *walkedDir) {
	if i, ok := w.search(d.key.path); !ok && depthOf(d.key.path) < w.depth {
		w.open = slices.Insert(w.open, i, d)
	}
}

// reach enters that the program is at dir: what lies before that is left to it.
func (w *treeWalk) reach(dir string) {
	w.depth = max(w.depth, depthOf(dir))
	w.open = slices.DeleteFunc(w.open, func(d *walkedDir) bool { return endOf(d.key.path) < dir+"/" })
}

// endOf returns a key behind those of all that is below dir.
func endOf(dir string) string { return ufs.Join(dir, "\xff") }

func depthOf(dir string) int { return strings.Count(ufs.Join(dir, "x"), "/") }

// listsAhead returns how many listings of m may be under way ahead of tree walks.
func listsAhead(m fsm.Mount) int {
	kept := m.Freshness == fsm.FreshNever || m.Freshness == fsm.FreshTTL && ttlOf(m) >= walkIdle
	if !kept || IsFileSystem(m) || m.Options[ufs.OptionReadAhead] == ufs.ReadAheadOff {
		return 0
	}
	// What is wrong there keeps the mount from being opened.
	if limits, _ := ufs.ParseLimits(m.Options); limits.Requests > 0 {
		return int(min(limits.Requests/aheadShare, maxListsAhead))
	}
	return maxListsAhead
}

// served is a whole listing that a program got.
type served struct {
	origin  origin
	expires time.Time
	names   int
	waited  bool // it was not in the cache
}

// walked enters that a program has listed a directory, and lists ahead of it.
func (n *Namespace) walked(ctx context.Context, m fsm.Mount, dir string, s served) {
	if listsAhead(m) == 0 {
		return
	}
	t, now := n.walks, n.now()
	key := keyOf(m, dir)
	above := key
	above.path, _ = splitPath(dir)
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.walkOf(now, above, key)
	if d, ok := t.dirs.Peek(key); ok && d.ahead == s.origin {
		d.ahead = origin{}
		d.walk.credit += requests(s.names)
		n.renewals.listed(m, dir, s.names, s.expires)
	} else if ok {
		d.after = "" // the program begins anew here
	}
	if s.waited {
		w.waits++
		w.credit += 2 * requests(s.names)
	}
	w.last, w.pages = now, max(w.pages, requests(min(s.names+1, n.cfg.listAheadEntries())))
	w.reach(dir)
	w.descend(t.of(w, key))
	if dir != "" {
		parent := t.of(w, above)
		if parent.after != "" && parent.after != dir {
			w.descend(parent)
		}
		if parent.after == "" || parent.after+"/" < dir+"/" {
			parent.after = dir
		}
	}
	n.walkAhead(ctx, m, w)
}

// walkAhead starts the listings that w has credit for. The lock of the tree walks is held.
func (n *Namespace) walkAhead(ctx context.Context, m fsm.Mount, w *treeWalk) {
	t, most := n.walks, listsAhead(m)
	for w.waits >= walkAfter && w.credit >= w.pages && len(w.open) > 0 && t.running[m.ID] < most {
		parent := w.open[0]
		dir, ok := n.cache.nextUnlisted(versionOf(m), parent.key.path, parent.after)
		if !ok {
			parent.after = endOf(parent.key.path)
			w.open = slices.Delete(w.open, 0, 1)
			continue
		}
		parent.after = dir
		st := n.state()
		if at, _, _ := resolve(st, Absolute(string(m.Path), dir)); versionOf(at) != versionOf(m) {
			continue // another mount is in its place, or m has changed
		}
		if n.listForWalk(ctx, st.Index, m, t.of(w, keyOf(m, dir))) != nil {
			return
		}
	}
}

// listForWalk starts the listing of d. It fails if the master is stopping. The lock of the tree
// walks is held.
func (n *Namespace) listForWalk(ctx context.Context, index uint64, m fsm.Mount, d *walkedDir) error {
	t, w, pages := n.walks, d.walk, d.walk.pages
	r, err := n.listUncached(ctx, index, m, d.key.path, pages*namesPerList, false)
	if err != nil {
		return err
	}
	_, err = n.detached.start(ctx, n.cfg.UFSTimeout.Std(), func(listCtx context.Context) {
		whole := keeps(listCtx, r)
		r.leave()
		all, leftOut, _ := r.l.whole(nil)
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.running[m.ID]--; t.running[m.ID] == 0 {
			delete(t.running, m.ID)
		}
		if current, _ := t.dirs.Peek(d.key); whole && current == d {
			w.credit += max(pages-requests(len(all)+len(leftOut)), 0)
			if slices.ContainsFunc(all, func(i ufs.Info) bool { return i.Type == ufs.Dir }) {
				w.descend(d)
			}
			n.walkAhead(ctx, m, w)
		}
	})
	if err != nil {
		r.leave()
		return err
	}
	d.ahead = r.l.origin
	w.credit -= pages
	t.running[m.ID]++
	return nil
}

// nextUnlisted returns the first subdirectory of dir behind after that has no fresh listing. It
// takes the names from a listing of any age, since they only say what to ask for.
func (c *metaCache) nextUnlisted(mount mountVersion, dir, after string) (string, bool) {
	c.mu.Lock()
	e, ok := c.lru.Peek(metaKey{mount: mount, path: dir, list: true})
	c.mu.Unlock()
	if !ok {
		return "", false
	}
	from := 0
	if after != "" {
		from, _ = e.search(&ufs.Info{Path: after, Type: ufs.Dir})
	}
	for _, i := range e.byKey[from:] {
		if sub := &e.children[i]; sub.Type == ufs.Dir && sub.Path != after && !c.holds(mount, sub.Path) {
			return sub.Path, true
		}
	}
	return "", false
}

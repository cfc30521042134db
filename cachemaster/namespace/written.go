package namespace

import (
	"context"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// What is written through this cluster outdates answers as an invalidation does, but at once and
// in the leader's memory alone. The listing of a directory goes on to answer for all
// names that were not written, so that a new file costs no lookup in the under-store.

// rootTimeout bounds the wait for the attributes of a directory that the mount table
// makes, which is shown even while its under-store is away.
const rootTimeout = 2 * time.Second

// StrictAttr reports whether m refuses changes of attributes that it does not keep.
func StrictAttr(m fsm.Mount) bool { return m.Options[ufs.OptionAttributes] == ufs.AttributesStrict }

// IsFileSystem reports whether the directories of m have times and attributes.
func IsFileSystem(m fsm.Mount) bool {
	return m.Native != nil || ufskind.Of(m.URI).FileSystem
}

// LacksTime reports whether f is a directory of an object store, which keeps no times of them.
func (f *File) LacksTime() bool {
	return f.Info.Type == ufs.Dir && !f.Info.Marker && f.Mount.ID != 0 && !f.Info.Attr.IsKept() && !IsFileSystem(f.Mount)
}

// IsDir reports whether the cache has a fresh answer that p is a directory.
func (n *Namespace) IsDir(p string) bool {
	m, rel, ok := resolve(n.state(), p)
	answer, _ := n.cache.stat(versionOf(m), rel)
	return ok && answer.info.Type == ufs.Dir
}

// WasDir reports whether the cache has an answer of any age that p is a directory, and
// nothing has removed it since.
func (n *Namespace) WasDir(p string) bool {
	m, rel, ok := resolve(n.state(), p)
	return ok && n.cache.wasDir(versionOf(m), rel)
}

// PlaceOf returns where p is; false if that is in no under-store.
func (n *Namespace) PlaceOf(p string) (Place, bool) {
	m, rel, ok := resolve(n.state(), p)
	return Place{m, rel}, ok
}

// HoldsMounts reports whether an under-store is bound at or below p.
func (n *Namespace) HoldsMounts(p string) bool { return holdsMounts(n.state(), p) }

// MountBelow returns a mount point that hides paths below dir which go on with prefix; "" if
// there is none.
func (n *Namespace) MountBelow(dir, prefix string) string {
	prefix = below(dir) + prefix
	for _, at := range outermost(n.state(), dir) {
		if strings.HasPrefix(at, prefix) || strings.HasPrefix(prefix, below(at)) {
			return at
		}
	}
	return ""
}

// Describe returns what the under-store of m has just said as a File.
func (n *Namespace) Describe(m fsm.Mount, info ufs.Info) File {
	expires, _ := n.freshness(m)
	return File{Path: Absolute(string(m.Path), info.Path), Mount: m, Info: info, Valid: n.valid(expires)}
}

// Lifetime returns for how long a client may use an answer about m at most.
func (n *Namespace) Lifetime(m fsm.Mount) time.Duration {
	expires, _ := n.freshness(m)
	return n.valid(expires)
}

// Current asks the under-store about a path that is about to be changed. Unlike a lookup by
// Stat it leaves the listings that are under way alone, since Wrote is going to follow.
func (n *Namespace) Current(ctx context.Context, p string) (File, error) {
	st := n.state()
	m, rel, ok := resolve(st, p)
	if !ok || holdsMounts(st, p) {
		return n.Stat(ctx, p, false)
	}
	info, err := n.providerOf(m).current(ctx, st.Index, Place{m, rel})
	if err != nil {
		return File{}, err
	}
	return n.Describe(m, info), nil
}

// Wrote outdates all that was asked until now about single paths and whole trees.
func (n *Namespace) Wrote(paths, trees []string) {
	d := &n.cache.invalidated
	d.writing.Lock()
	defer d.writing.Unlock()
	d.written.Add(d.written.Last()+1, paths, trees)
}

// Touched outdates the times of directories that were changed by what Wrote or MakeDir
// has been told.
func (n *Namespace) Touched(dirs []string) {
	d := &n.cache.invalidated
	d.touched.Add(d.written.Last(), dirs, nil)
}

// MakeDir runs mkdir, which makes a new directory, and is Wrote for it. It keeps that the
// directory is empty, unless something was written there meanwhile.
func (n *Namespace) MakeDir(at Place, mkdir func() (ufs.Info, error)) (ufs.Info, error) {
	m, d := at.Mount, &n.cache.invalidated
	expires, keep := n.freshness(m)
	absence, from := n.absence(expires), n.origin(m, n.state().Index)
	info, err := mkdir()

	d.writing.Lock()
	keep = keep && err == nil && !d.within(from, at.Path)
	from.wrote = d.written.Last() + 1
	d.written.Add(from.wrote, []string{Absolute(from.root, at.Path)}, nil)
	d.writing.Unlock()
	if keep {
		n.cache.putStat(versionOf(m), from, at.Path, info, true, expires)
		empty := newWholeEntry(from, at.Path, nil, nil, expires, absence)
		if !IsFileSystem(m) {
			empty.marker = &ufs.Info{Path: at.Path, Type: ufs.Dir, Marker: true, MTime: n.now().Truncate(time.Second)}
		}
		n.cache.putListing(versionOf(m), at.Path, empty)
	}
	return info, err
}

// withAttr adds to a directory of the mount table the attributes that it has in a
// file system, a tree or an attribute index.
func (n *Namespace) withAttr(ctx context.Context, index uint64, f File) File {
	m, rel := f.Mount, f.Info.Path
	if m.Back != nil {
		if h, _ := n.overlay.Find(m, rel); h.Info.Type == ufs.Dir && h.Path == rel {
			f.Info = h.Info
			return f
		}
	}
	if !IsFileSystem(m) {
		if m.ID != 0 && n.indexOf(m) != nil {
			ctx, cancel := context.WithTimeout(ctx, rootTimeout)
			defer cancel()
			line, _ := n.IndexLine(ctx, m, &f.Info)
			applyLine(&f.Info, line)
		}
		return f
	}
	answer, ok := n.known(m, rel)
	if !ok {
		ctx, cancel := context.WithTimeout(ctx, rootTimeout)
		defer cancel()
		answer, _ = n.stats.do(ctx, n.lookupKey(index, m, rel), n.cfg.UFSTimeout.Std(), func(ctx context.Context) statAnswer {
			return n.lookup(ctx, index, m, rel)
		})
	}
	if a := answer.info.Attr; answer.info.Type == ufs.Dir && a != nil && a.Link == "" {
		f.Info = answer.info
	}
	if !answer.expires.IsZero() && m.Native == nil {
		f.Valid = min(f.Valid, n.valid(answer.expires))
	}
	return f
}

func (c *metaCache) wasDir(mount mountVersion, p string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	says := func(k metaKey, isDir func(*metaEntry) bool) bool {
		e, ok := c.lru.Peek(k)
		return ok && isDir(e) && !c.invalidated.announced(e.origin, p, ufs.Dir)
	}
	parent, _ := splitPath(p)
	return says(metaKey{mount, p, false}, func(e *metaEntry) bool { return e.found && e.info.Type == ufs.Dir }) ||
		says(metaKey{mount, p, true}, func(e *metaEntry) bool { return len(e.children) > 0 }) ||
		says(metaKey{mount, parent, true}, func(e *metaEntry) bool { c := e.child(p); return c != nil && c.Type == ufs.Dir })
}

// tellsOfOthers reports whether a listing of dir is kept that answers for every name in
// it but those that were changed one by one.
func (c *metaCache) tellsOfOthers(mount mountVersion, dir string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, _, ok := c.above(mount, ufs.Join(dir, "\x00")) // a name that nobody can have changed
	return ok && !e.part && c.now().Before(e.absence)
}

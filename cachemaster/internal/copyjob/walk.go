package copyjob

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"

	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/loadjob"
	"millrace/ufs"
)

// No listing stays open while a job waits for its workers: names are read in pages. File systems
// read a whole directory for each.
const (
	dirPage    = 10_000
	bucketPage = 1000
)

// errVanished stands for a directory that was gone when its turn came.
var errVanished = errors.New("it was removed or renamed while it was listed")

// errSnapshot stands for a snapshot below the source. Its kind makes it no failure.
var errSnapshot error = errs.Errorf(errs.Unsupported, "it is a snapshot").WithHint("to keep it, copy it by a job of its own")

// side is the source or the target.
type side struct {
	*Deps

	root     string
	isSource bool
	nested   bool // the manifests below the root are used
	// linksIn is the key of the innermost followed link that a listing is below, or of the root. It is nil outside of listings.
	linksIn *string
}

// path returns that of a key in the namespace.
func (s side) path(key string) string {
	return namespace.Absolute(s.root, strings.TrimSuffix(key, "/"))
}

// key returns that of a path, which need not be a valid one, without a final slash.
func (s side) key(p string) string { return strings.TrimPrefix(strings.TrimPrefix(p, s.root), "/") }

// stat describes a key as it is now; nil if nothing is there.
func (s side) stat(ctx context.Context, key string) (n *node, err error) {
	err = s.retry(ctx, func() error {
		f, err := s.Namespace.Stat(ctx, s.path(key), true)
		if err == nil {
			n, err = s.describe(ctx, s.modes(ctx), &f, strings.TrimSuffix(key, "/"))
		} else if errors.Is(err, errs.NotFound) {
			return nil
		}
		return err
	})
	return n, err
}

// describe is nodeOf for the job's account. A link of a read-only directory stays one only if the copy has its target.
func (s side) describe(ctx context.Context, c *modes.Checker, f *namespace.File, below string) (*node, error) {
	v, err := c.File(ctx, f)
	if a := f.Info.Attr; a != nil && a.Via != "" && s.linksIn != nil && attr.StaysWithin(strings.TrimPrefix(below, *s.linksIn), a.Via) {
		f, v = new(*f), modes.Verdict{}
		f.Info.Attr = &attr.Attr{Link: a.Via, UID: a.ViaUID, GID: a.ViaGID}
	}
	n := nodeOf(s.Namespace, f, below)
	n.stored.closed = v.Denied != nil
	return n, err
}

// walk yields what the under-stores have now at and below the root, without its manifest. A
// snapshot in there is a node with errSnapshot. It follows no link that they show.
func (s side) walk(ctx context.Context) nodes {
	return func(yield func(*node, error) bool) {
		w := walker{side: s, yield: yield}
		_ = s.Namespace.Expire(s.root, true) // the path was checked
		if top, err := s.stat(ctx, ""); err != nil {
			yield(nil, err)
		} else if top != nil {
			w.inSnapshot, w.linksIn = top.stored.inode.ReadOnly, new("")
			w.give(ctx, top)
		}
	}
}

// walker is one walk. Its methods return false when that is over.
type walker struct {
	side

	yield      func(*node, error) bool
	inSnapshot bool
}

// give yields a name and what is below it.
func (w walker) give(ctx context.Context, n *node) bool {
	switch {
	case n.key == ManifestName:
		return true
	case n.stored != nil && n.stored.inode.ReadOnly && !w.inSnapshot:
		return w.yield(&node{path: w.path(n.key), err: errSnapshot}, nil)
	case !n.isDir():
		return w.yield(n, nil)
	}
	dir := n.key
	if n.stored.followed {
		w.linksIn = &dir
	}
	at, bound := w.Namespace.PlaceOf(w.path(dir))
	plain := bound && !keepsAttr(at.Mount) && (w.account == nil || w.Namespace.Index(at.Mount) == nil) // a recursive list lacks the modes of directories
	first, err := w.page(ctx, dir, "", plain && w.Namespace.MountBelow(w.path(dir), "") == "")
	if err == nil && at.Mount.Native == nil {
		err = w.findNested(ctx, n, first)
	}
	switch {
	case !w.yield(n, nil):
		return false
	case err != nil:
		return w.failed(dir, err)
	case first.recursive:
		return w.objects(ctx, dir, first)
	}
	return w.children(ctx, dir, first)
}

// findNested gives a directory its manifest. That costs a request only if the page in which the
// directory begins ends before the manifest's place.
func (w walker) findNested(ctx context.Context, dir *node, p page) (err error) {
	if !w.nested || !dir.isDir() || dir.key == "" {
		return nil
	}
	key := dir.key + ManifestName
	file := p.manifests[key]
	if p.next != "" && p.next < w.path(key) {
		file, err = w.stat(ctx, key)
	}
	if file != nil && file.ticket != nil {
		dir.nested = file
	}
	return err
}

// children goes over a directory twice, since a link to a directory is listed where a directory
// would be, and belongs where a file would.
func (w walker) children(ctx context.Context, dir string, first page) bool {
	var links []*node
	err := w.pages(ctx, dir, first, func(n *node) bool {
		if n.misplaced {
			links = append(links, n)
		}
		return true
	})
	if err != nil {
		return w.failed(dir, err)
	}
	slices.SortFunc(links, func(a, b *node) int { return strings.Compare(a.key, b.key) })
	goOn := true
	err = w.pages(ctx, dir, first, func(n *node) bool {
		if n.misplaced {
			return true
		}
		key := n.key
		if n.err != nil {
			key = w.key(n.path)
		}
		for ; goOn && len(links) > 0 && links[0].key <= key; links = links[1:] {
			goOn = links[0].key == key || w.give(ctx, links[0]) // or it was replaced meanwhile
		}
		goOn = goOn && w.give(ctx, n)
		return goOn
	})
	if err != nil {
		return w.failed(dir, err)
	}
	return goOn && !slices.ContainsFunc(links, func(n *node) bool { return !w.give(ctx, n) })
}

// objects yields a directory of an object store by one recursive listing, and the directories that
// its keys imply.
func (w walker) objects(ctx context.Context, dir string, first page) bool {
	var err error
	for p, last := first, dir; err == nil; p, err = w.page(ctx, dir, p.next, true) {
		for _, n := range withDirs(p.nodes, &last) {
			w.guardDir(n)
			if err := w.findNested(ctx, n, p); err != nil {
				return w.failed(dir, err)
			} else if !w.yield(n, nil) {
				return false
			}
		}
		if p.next == "" {
			return true
		}
	}
	return w.failed(dir, err)
}

// guardDir gives a directory that only keys imply the permissions in the index.
func (w walker) guardDir(n *node) {
	if !n.isDir() {
		return
	}
	at, _ := w.Namespace.PlaceOf(w.path(n.key))
	if x := w.Namespace.Index(at.Mount); x != nil {
		n.guard = guardOf(x.Get(at.Path + "/"))
		n.stored.guard = n.guard
	}
}

// withDirs returns the objects behind the key last with the directories above them, and advances last.
func withDirs(objects []*node, last *string) (all []*node) {
	for _, n := range objects {
		if n.err == nil {
			if n.key <= *last || n.key == ManifestName { // a marker may come again
				continue
			}
			for _, key := range dirsBetween(*last, n.key) {
				r := record{key: key, kind: syscall.S_IFDIR}
				all = append(all, &node{record: r, stored: &stored{record: r, isObject: true}})
			}
			*last = n.key
		}
		all = append(all, n)
	}
	return all
}

// dirsBetween returns the keys of the directories above a key that the key before it is not in.
func dirsBetween(last, key string) (dirs []string) {
	for i := range len(key) - 1 {
		if key[i] == '/' && !strings.HasPrefix(last, key[:i+1]) {
			dirs = append(dirs, key[:i+1])
		}
	}
	return dirs
}

// failed tells of a directory that cannot be listed. The walk goes on unless that is the root, or
// the under-store is away.
func (w walker) failed(dir string, err error) bool {
	switch kind := errs.KindOf(err); {
	case dir == "" || namespace.Passing(err):
		w.yield(nil, err)
		return false
	case kind == errs.NotFound || kind == errs.NotDir:
		err = errVanished
	}
	return w.yield(&node{path: w.path(dir), err: loadjob.AsFailure(err)}, nil)
}

// page is a part of a listing.
type page struct {
	nodes     []*node
	next      string // where the next one begins; empty if this is the last
	recursive bool
	manifests map[string]*node // by their keys
}

// pages calls use for each node from a page on, until it returns false.
func (w walker) pages(ctx context.Context, dir string, p page, use func(*node) bool) (err error) {
	for ; err == nil; p, err = w.page(ctx, dir, p.next, p.recursive) {
		if slices.ContainsFunc(p.nodes, func(n *node) bool { return !use(n) }) || p.next == "" {
			return nil
		}
	}
	return err
}

func (w walker) page(ctx context.Context, dir, after string, recursive bool) (p page, err error) {
	list, part := w.Namespace.Ordered, namespace.Part{After: after, Want: dirPage}
	if recursive {
		list, part.Want, part.Markers, part.DirLinks = w.Namespace.Files, bucketPage, true, true
	}
	err = w.retry(ctx, func() (transient error) {
		p = page{recursive: recursive, manifests: make(map[string]*node)}
		leftOut := func(o ufs.LeftOut) {
			if p.nodes = append(p.nodes, &node{path: o.Path, err: o.Err}); namespace.Passing(o.Err) {
				transient = o.Err
			}
		}
		listed, c := 0, w.modes(ctx)
		if err := c.List(ctx, w.path(dir)); err != nil {
			return err
		}
		for f, err := range list(ctx, w.path(dir), part, leftOut) {
			if err != nil {
				return err
			}
			below, _ := nspath.Rel(f.Path, w.root)
			n, err := w.describe(ctx, c, &f, below)
			if err != nil {
				return err
			}
			if p.nodes = append(p.nodes, n); isNestedManifest(n.key) {
				p.manifests[n.key] = n
			}
			if listed++; listed >= part.Want {
				p.next = f.Key()
				break
			}
		}
		return transient
	})
	return p, err
}

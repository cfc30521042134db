package copyjob

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/nspath"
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

// side is the source or the target.
type side struct {
	*Deps

	root string
}

// path returns that of a key in the namespace.
func (s side) path(key string) string {
	return namespace.Absolute(s.root, strings.TrimSuffix(key, "/"))
}

// stat describes a key as it is now; nil if nothing is there.
func (s side) stat(ctx context.Context, key string) (n *node, err error) {
	err = s.retry(ctx, func() error {
		f, err := s.Namespace.Stat(ctx, s.path(key), true)
		if err == nil {
			n = nodeOf(s.Namespace, &f, strings.TrimSuffix(key, "/"))
		} else if errors.Is(err, errs.NotFound) {
			return nil
		}
		return err
	})
	return n, err
}

// walk yields what the under-stores have now at and below a key, without the root's manifest and
// the snapshots in there. It follows no link that they show.
func (s side) walk(ctx context.Context, key string) nodes {
	return func(yield func(*node, error) bool) {
		w := walker{side: s, yield: yield}
		_ = s.Namespace.Expire(s.path(key), true) // the path was checked
		if top, err := s.stat(ctx, key); err != nil {
			yield(nil, err)
		} else if top != nil && yield(top, nil) && top.isDir() {
			w.inSnapshot = top.stored.inode.ReadOnly
			w.below(ctx, top.key)
		}
	}
}

// walker is one walk. Its methods return false when that is over.
type walker struct {
	side

	yield      func(*node, error) bool
	inSnapshot bool
}

// below yields what is in a directory.
func (w walker) below(ctx context.Context, dir string) bool {
	p := w.path(dir)
	if at, bound := w.Namespace.PlaceOf(p); bound && !keepsAttr(at.Mount) && w.Namespace.MountBelow(p, "") == "" {
		return w.objects(ctx, dir)
	}
	return w.children(ctx, dir)
}

// children goes over a directory twice, since a link to a directory is listed where a directory
// would be, and belongs where a file would.
func (w walker) children(ctx context.Context, dir string) bool {
	var links []*node
	first, err := w.page(ctx, dir, "", false)
	if err == nil {
		err = w.pages(ctx, dir, first, func(n *node) bool {
			if n.misplaced {
				links = append(links, n)
			}
			return true
		})
	}
	if err != nil {
		return w.failed(dir, err)
	}
	slices.SortFunc(links, func(a, b *node) int { return strings.Compare(a.key, b.key) })
	goOn := true
	err = w.pages(ctx, dir, first, func(n *node) bool {
		if n.misplaced {
			return true
		}
		for ; goOn && len(links) > 0 && links[0].key <= n.key; links = links[1:] {
			goOn = links[0].key == n.key || w.give(ctx, links[0]) // or it was replaced meanwhile
		}
		goOn = goOn && w.give(ctx, n)
		return goOn
	})
	if err != nil {
		return w.failed(dir, err)
	}
	return goOn && !slices.ContainsFunc(links, func(n *node) bool { return !w.give(ctx, n) })
}

func (w walker) give(ctx context.Context, n *node) bool {
	if n.key == ManifestName || n.stored != nil && n.stored.inode.ReadOnly && !w.inSnapshot {
		return true
	}
	return w.yield(n, nil) && (!n.isDir() || w.below(ctx, n.key))
}

// objects yields a directory of an object store by one recursive listing, and the directories that
// its keys imply.
func (w walker) objects(ctx context.Context, dir string) bool {
	goOn, last := true, dir
	first, err := w.page(ctx, dir, "", true)
	if err == nil {
		err = w.pages(ctx, dir, first, func(n *node) bool {
			if n.err == nil {
				if n.key <= last || n.key == ManifestName { // a marker may come again
					return true
				}
				for _, key := range dirsBetween(last, n.key) {
					r := record{key: key, kind: syscall.S_IFDIR}
					goOn = goOn && w.yield(&node{record: r, stored: &stored{record: r, isObject: true}}, nil)
				}
				last = n.key
			}
			goOn = goOn && w.yield(n, nil)
			return goOn
		})
	}
	if err != nil {
		return w.failed(dir, err)
	}
	return goOn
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
	case kind == errs.Unsupported: // of the listing, not of a name in it
		err = errors.New(err.Error())
	}
	return w.yield(&node{path: w.path(dir), err: err}, nil)
}

// page is a part of a listing.
type page struct {
	nodes     []*node
	next      string // where the next one begins; empty if this is the last
	recursive bool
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
		list, part.Want, part.Markers = w.Namespace.Files, bucketPage, true
	}
	err = w.retry(ctx, func() (transient error) {
		p = page{recursive: recursive}
		leftOut := func(o ufs.LeftOut) {
			if p.nodes = append(p.nodes, &node{path: o.Path, err: o.Err}); namespace.Passing(o.Err) {
				transient = o.Err
			}
		}
		listed := 0
		for f, err := range list(ctx, w.path(dir), part, leftOut) {
			if err != nil {
				return err
			}
			below, _ := nspath.Rel(f.Path, w.root)
			p.nodes = append(p.nodes, nodeOf(w.Namespace, &f, below))
			if listed++; listed >= part.Want {
				p.next = f.Key()
				break
			}
		}
		return transient
	})
	return p, err
}

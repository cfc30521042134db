package copyjob

import (
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"
	"syscall"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// Copies can be nested, so several manifests can describe a name. The outermost one counts. Whoever
// could write a directory of the source could have put a manifest there, so a nested manifest gives
// no privileges, and one that was itself copied as a file is only a file.

const setID = syscall.S_ISUID | syscall.S_ISGID

func isNestedManifest(key string) bool { return strings.HasSuffix(key, "/"+ManifestName) }

// manifestFile is a manifest of a side.
type manifestFile struct {
	stored *stored
	ticket *block.Ticket
	dir    string // in the namespace
	mount  fsm.Mount
	nested bool // it is below the side's root, or below another manifest

	// From its first record on:
	head     manifest.Head
	hasModes bool
}

func (m *manifestFile) path() string { return path.Join(m.dir, ManifestName) }

// kept says what the copy's files have themselves. That is nothing if another tool has downloaded
// them from a bucket.
func (m *manifestFile) kept() manifest.Traits {
	if m.head.Stored != nil {
		return *m.head.Stored
	}
	mode := m.stored.attr.Mode
	inPlace := mode != nil && *mode == manifestMode
	return manifest.Traits{Modes: inPlace, Links: inPlace}
}

// findManifests returns those at and above the root, the outermost first; of a target only the
// nearest. A native under-store needs none.
func (s side) findManifests(ctx context.Context) (all []*manifestFile, _ error) {
	at, bound := s.Namespace.PlaceOf(s.root)
	for dir := range changes.Upward(s.root) {
		if !bound || at.Mount.Native != nil || !nspath.Within(dir, string(at.Mount.Path)) || len(all) > 0 && !s.isSource {
			break
		}
		n, err := side{Deps: s.Deps, root: dir}.stat(ctx, ManifestName)
		if kind := errs.KindOf(err); err != nil && kind != errs.NotDir && (kind != errs.Permission || dir == s.root) {
			return nil, err
		}
		if n != nil && n.ticket != nil {
			all = slices.Insert(all, 0, &manifestFile{stored: n.stored, ticket: n.ticket, dir: dir, mount: at.Mount})
		}
	}
	return all, nil
}

// scan is scanManifest.
func (s side) scan(ctx context.Context, m *manifestFile, use func(*record) bool) error {
	from := &remoteReader{Deps: s.Deps, ctx: ctx, ticket: m.ticket}
	switch err := scanManifest(from, &m.head, use); {
	case err == nil:
		return nil
	case namespace.Passing(from.err):
		return errs.Wrap(from.err, "read", m.path())
	case from.err != nil || errs.KindOf(err) == errs.Invalid:
		return errs.Errorf(errs.Invalid, "the manifest %s cannot be read: %s", m.path(), err.Error())
	default:
		return errs.Errorf(errs.Corrupt, "the manifest %s is damaged: %s", m.path(), err.Error()).
			WithHint("remove it to continue without the modes, times and links that it has")
	}
}

// layer is a manifest that is read beside a walk.
type layer struct {
	*manifestFile

	top    string  // the key of its directory; empty if that is not below the root
	next   *record // nil at its end
	pull   func() (*record, bool)
	stop   func()
	copied keySet // the paths of the manifests that it has as files; nil until one is met
}

// layers are the manifests of the directories that a walk is in, the outermost first.
type layers struct {
	side

	open []*layer
	// broken is told of a manifest that cannot be read to its end.
	broken func(l *layer, err error)
}

// push opens the manifest of the directory with the key top.
func (ls *layers) push(ctx context.Context, m *manifestFile, top string) {
	ls.leave(top)
	if slices.ContainsFunc(ls.open, func(outer *layer) bool { return ls.copiedBy(ctx, outer)[m.path()] }) {
		return
	}
	m.nested = top != "" || len(ls.open) > 0
	l := &layer{manifestFile: m, top: top}
	var root string // the side's root in the manifest
	if top == "" {
		root, _ = nspath.Rel(ls.root, m.dir)
	}
	l.pull, l.stop = iter.Pull(func(yield func(*record) bool) {
		err := ls.scan(ctx, m, func(r *record) bool {
			if !l.adopt(r, root) {
				return true
			}
			r.origin = ls.credibleOrigin(m, r)
			return yield(r)
		})
		if err != nil {
			ls.broken(l, err)
		}
	})
	l.next, _ = l.pull()
	ls.open = append(ls.open, l)
}

// adopt makes a record one of the side. It is false if a walk would not have its name.
func (l *layer) adopt(r *record, root string) bool {
	key, within := strings.CutPrefix(r.key, ufs.Join(root, ""))
	if r.key == root {
		key, within = "", true
	}
	r.key, r.from, l.hasModes = l.top+key, l.manifestFile, l.hasModes || r.attr.Mode != nil
	if l.nested {
		if r.attr.Mode = masked(r.attr.Mode, ^uint32(setID)); r.group != "" { // no hard link leads out of it
			r.group = fmt.Sprintf("%.12x", sha256.Sum256([]byte(l.dir+"\x00"+r.group)))
		}
	}
	return within && r.key != ManifestName
}

func (ls *layers) copiedBy(ctx context.Context, l *layer) keySet {
	if l.copied == nil {
		l.copied = make(keySet)
		err := ls.scan(ctx, new(*l.manifestFile), func(r *record) bool {
			return !isNestedManifest(r.key) || r.attr.Mode == nil || l.copied.add(path.Join(l.dir, r.key))
		})
		if err != nil {
			ls.broken(l, err)
		}
	}
	return l.copied
}

// first returns the least key that is left.
func (ls *layers) first() (key string, ok bool) {
	for _, l := range ls.open {
		if l.next != nil && (!ok || l.next.key < key) {
			key, ok = l.next.key, true
		}
	}
	return key, ok
}

// leave drops the manifests of the directories that a key is not in.
func (ls *layers) leave(key string) {
	for last := len(ls.open) - 1; last >= 0 && ls.open[last].next == nil && !strings.HasPrefix(key, ls.open[last].top); last-- {
		ls.open = ls.open[:last]
	}
}

// take returns the record that counts at a key; nil if there is none. All keys before it were taken.
func (ls *layers) take(key string) (r *record) {
	ls.leave(key)
	for _, l := range ls.open {
		inner := l.next
		if inner == nil || inner.key != key {
			continue
		}
		switch l.next, _ = l.pull(); {
		case r == nil, r.attr.Mode == nil && r.link == "" && r.kind == inner.kind:
			r = inner
		case inner.withheld && inner.link == r.link:
			r.withheld, r.origin = true, inner.origin
		case inner.attr.Mode != nil && !l.stored.modified.Before(r.from.stored.modified):
			r.attr.Mode = masked(r.attr.Mode, *inner.attr.Mode|0o7000) // it may have been made private since
			r.attr.ACL = agreedACL(r.attr, inner.attr)
		}
	}
	return r
}

// haveModes reports whether the walk is in a copy of files with modes.
func (ls *layers) haveModes() bool {
	return slices.ContainsFunc(ls.open, func(l *layer) bool { return l.hasModes })
}

func (ls *layers) close() {
	for _, l := range ls.open {
		l.stop()
	}
}

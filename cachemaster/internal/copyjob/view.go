package copyjob

import (
	"cmp"
	"context"
	"syscall"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// view is a walk of the whole side with what its manifests add: attributes, and the names that the
// under-store cannot hold. A regular file that only a manifest has is yielded without a ticket.
func (s side) view(ctx context.Context) nodes {
	return func(yield func(*node, error) bool) {
		v := &viewer{side: s, yield: yield}
		v.manifests = layers{side: s, broken: func(l *layer, err error) {
			if l.top == "" || namespace.Passing(err) {
				v.err = cmp.Or(v.err, err)
			} else {
				v.unread = append(v.unread, &node{path: l.path(), err: err})
			}
		}}
		defer v.manifests.close()
		if v.run(ctx); v.err != nil && !v.over {
			yield(nil, v.err)
		}
	}
}

// viewer decides between a listing and the manifests.
type viewer struct {
	side

	yield func(*node, error) bool
	over  bool  // the caller wants no more
	err   error // ends the view

	manifests layers
	unread    []*node // the errors of manifests below the root, until they are yielded
	last      string  // the key that was yielded last
	files     passed  // all but directories
}

func (v *viewer) continues() bool { return !v.over && v.err == nil }

func (v *viewer) run(ctx context.Context) {
	var above []*manifestFile
	above, v.err = v.findManifests(ctx)
	for _, m := range above {
		v.manifests.push(ctx, m, "")
	}
	for n, err := range v.walk(ctx) {
		switch v.err = cmp.Or(v.err, err); {
		case !v.continues():
			return
		case n.err != nil:
			v.unlisted(ctx, n)
		default:
			v.listed(ctx, n)
		}
	}
	v.recordedBefore(ctx, nil)
	v.send()
}

func (v *viewer) listed(ctx context.Context, n *node) {
	if v.recordedBefore(ctx, n); n.nested != nil {
		at, _ := v.Namespace.PlaceOf(v.path(n.key))
		v.manifests.push(ctx, &manifestFile{stored: n.nested.stored, ticket: n.nested.ticket, dir: v.path(n.key), mount: at.Mount}, n.key)
	}
	if r := v.manifests.take(n.key); r != nil {
		n = merge(n, r)
	}
	// The mode of an object is in its metadata, which the worker reads.
	unknown := n.manifest == nil && !n.stored.hasAttr && n.stored.attr.Mode == nil
	n.private = unknown && (!n.stored.isObject || n.isDir() || isNestedManifest(n.key)) && v.manifests.haveModes()
	v.give(n)
}

// unlisted yields an error, unless that is of a link which a manifest has, or of a name behind one.
func (v *viewer) unlisted(ctx context.Context, n *node) {
	if at, _ := v.Namespace.PlaceOf(n.path); followsLinks(at.Mount) && gap(n) == nil {
		key := v.key(n.path)
		v.recordedBefore(ctx, &node{key: key})
		if r := v.manifests.take(key); r != nil && !r.isRegular() {
			v.give(&node{record: *r, manifest: r})
			return
		} else if v.files.at(key) != nil {
			return
		}
	}
	v.send(n)
}

// followsLinks reports whether a listing shows a symbolic link as what it leads to.
func followsLinks(m fsm.Mount) bool { return ufskind.Of(m.URI).Local && !ufs.Writable(m.Options) }

// recordedBefore yields what only the manifests have before a listed name; for nil, all the rest.
func (v *viewer) recordedBefore(ctx context.Context, next *node) {
	for key, ok := v.manifests.first(); ok && v.continues() && (next == nil || key < next.key); key, ok = v.manifests.first() {
		r := v.manifests.take(key)
		if !v.modes(ctx).Shows(ctx, v.path(key)) {
			continue
		}
		var dir *node // that is listed in its place
		if !r.isDir() && mayBeDir(key, keyOf(next)) && v.err == nil {
			dir, v.err = v.stat(ctx, key)
		}
		if dir == nil && !wasRemoved(r) || dir != nil && dir.stored.followed {
			v.give(&node{record: *r, manifest: r})
		}
	}
}

// wasRemoved reports whether a name that only a manifest has was removed by somebody who works in
// the copy. A file that the outermost manifest names is missing instead.
func wasRemoved(r *record) bool {
	switch m := r.from; {
	case r.link != "":
		return m.kept().Links && holds(m.mount, r.kind) && !r.withheld
	case r.isDir() && r.key != "", r.isRegular() && m.nested:
		return m.kept().Modes && keepsAttr(m.mount)
	}
	return false
}

// give yields a name, and the directories above it that filters have left out of a manifest.
func (v *viewer) give(n *node) {
	if above := v.files.at(n.key); above != nil && (n.stored == nil || !above.isRegular()) {
		return // nothing is below a link
	}
	if !n.isDir() {
		v.files.add(n)
	}
	for _, key := range dirsBetween(v.last, n.key) {
		v.send(&node{key: key, kind: syscall.S_IFDIR, private: true})
	}
	v.last = n.key
	if n.from != nil && n.from.nested && (n.kind == syscall.S_IFCHR || n.kind == syscall.S_IFBLK) {
		n = &node{path: v.path(n.key), err: errs.Errorf(errs.Unsupported, "it is a device of the nested manifest %s", n.from.path()).
			WithHint("if you trust that manifest, bind its directory by itself and copy from there")}
	}
	v.send(n)
}

func (v *viewer) send(all ...*node) {
	for _, n := range append(v.unread, all...) {
		if v.continues() {
			v.over = !v.yield(n, nil)
		}
	}
	v.unread = nil
}

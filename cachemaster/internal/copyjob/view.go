package copyjob

import (
	"context"
	"path"
	"strings"
	"syscall"

	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// view is a walk of the whole side with what its manifest adds: attributes, and the names that the
// under-store cannot hold. A regular file that only the manifest has is yielded without a ticket.
func (s side) view(ctx context.Context) nodes {
	return func(yield func(*node, error) bool) {
		at, _ := s.Namespace.PlaceOf(s.root)
		v := viewer{side: s, follows: ufskind.Of(at.Mount.URI).Local && !ufs.Writable(at.Mount.Options)}
		var last *node
		for p, err := range join(s.walk(ctx, ""), s.recorded(ctx)) {
			var n *node
			if err == nil {
				n, err = v.choose(ctx, p)
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if n == nil {
				continue
			}
			if n.err == nil {
				for _, key := range dirsBetween(keyOf(last), n.key) { // filters leave some out of a manifest
					if !yield(&node{record: record{key: key, kind: syscall.S_IFDIR}}, nil) {
						return
					}
				}
				last = n
			}
			if !yield(n, nil) {
				return
			}
		}
	}
}

// viewer decides between a listing and a manifest.
type viewer struct {
	side

	follows bool   // the listing shows a symbolic link as what it leads to
	files   passed // all but directories
}

// choose returns what counts at a key; nil if nothing does.
func (v *viewer) choose(ctx context.Context, p pair) (*node, error) {
	n := p.a
	switch {
	case n != nil && n.err != nil:
		return n, nil //nolint:nilerr // it is the node's, and the walk goes on
	case n == nil && !p.b.isDir() && !v.follows && mayBeDir(p.b.key, p.nextA):
		if there, err := v.stat(ctx, p.b.key); err != nil || there != nil {
			return nil, err // a directory has taken its place
		}
		fallthrough
	case n == nil:
		n = p.b
	case p.b != nil:
		n = merge(n, p.b.manifest)
	}
	if above := v.files.at(n.key); above != nil && (n.stored == nil || !above.isRegular()) {
		return nil, nil //nolint:nilnil // nothing is below a link
	}
	if !n.isDir() {
		v.files.add(n)
	}
	return n, nil
}

// merge completes a listed name by its record in a manifest, which may be nil.
func merge(n *node, m *record) *node {
	s := n.stored
	if m == nil || s.kind != m.kind && (s.hasAttr || s.isDir() || m.isDir()) {
		return n
	}
	n.manifest = m
	untouched := s.size == m.size && (s.isObject || sameTime(m.attr.MTime, s.attr.MTime))
	switch {
	case s.inode.Number != 0 || s.link != "" && s.link != m.link, m.isRegular() && !untouched:
		n.attr = m.attr.Then(s.attr)
		if untouched && m.isRegular() && n.group == "" {
			n.group = m.group
		}
	case m.isRegular():
		n.record, n.recorded = *m, true
	default:
		n.record, n.ticket = *m, nil
	}
	return n
}

// findManifest returns that of the copy which the root is in, and the root's key in that copy. The
// file is nil if there is none. A native under-store needs none.
func (s side) findManifest(ctx context.Context) (file *node, where, key string, _ error) {
	at, bound := s.Namespace.PlaceOf(s.root)
	for dir := range changes.Upward(s.root) {
		if !bound || at.Mount.Native != nil || !nspath.Within(dir, string(at.Mount.Path)) {
			break
		}
		n, err := side{s.Deps, dir}.stat(ctx, ManifestName)
		if kind := errs.KindOf(err); err != nil && kind != errs.NotDir && (kind != errs.Permission || dir == s.root) {
			return nil, "", "", err
		}
		if n != nil && n.ticket != nil {
			key, _ = nspath.Rel(s.root, dir)
			return n, path.Join(dir, ManifestName), key, nil
		}
	}
	return nil, "", "", nil
}

// recorded yields what a manifest has at and below the root.
func (s side) recorded(ctx context.Context) nodes {
	return func(yield func(*node, error) bool) {
		file, where, root, err := s.findManifest(ctx)
		if err != nil {
			yield(nil, err)
		}
		if file == nil {
			return
		}
		from := &remoteReader{Deps: s.Deps, ctx: ctx, ticket: file.ticket}
		err = scanManifest(from, func(r *record) bool {
			key, within := strings.CutPrefix(r.key, ufs.Join(root, ""))
			if r.key == root {
				key, within = "", true
			}
			r.key = key
			return !within || yield(&node{record: *r, manifest: r}, nil)
		})
		switch {
		case err == nil:
		case namespace.Passing(from.err):
			yield(nil, errs.Wrap(from.err, "read", where))
		case from.err != nil || errs.KindOf(err) == errs.Invalid:
			yield(nil, errs.Errorf(errs.Invalid, "the manifest %s cannot be read: %s", where, err.Error()))
		default:
			yield(nil, errs.Errorf(errs.Corrupt, "the manifest %s is damaged: %s", where, err.Error()).
				WithHint("remove it to go on without the modes, times and links that it has"))
		}
	}
}

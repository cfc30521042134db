package namespace

import (
	"path"
	"strings"
	"syscall"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
)

// LinkTarget returns the path that a link at p leads to; false if that is not below the root.
func LinkTarget(p, target string) (string, bool) {
	to := path.Join(path.Dir(p), target)
	if to == "." {
		to = ""
	}
	return to, !path.IsAbs(target) && to != ".." && !strings.HasPrefix(to, "../")
}

// Follows is tree.Follows by the present grants.
func (n *Namespace) Follows(trust attr.Trust, l access.Level, link Place, to string) bool {
	return tree.Follows(n.state(), trust, l, link.Mount.ID, link.Path, to)
}

// TrustOf returns the trust that a new link inherits from its origin. Every copy, move, snapshot and
// restore goes by it. The error says that the under-store cannot hold the link safely.
func (n *Namespace) TrustOf(link Place, target string, origin attr.Origin) (attr.Trust, error) {
	to, _ := LinkTarget(link.Path, target)
	trust := attr.Unverified
	switch {
	case origin == attr.InertOrigin:
		trust = attr.Inert
	case origin == "", n.holdsFor(origin, link.Mount), !access.LeadsAnywhere(target) && n.Follows(trust, access.Write, link, to):
		return attr.Trusted, nil
	}
	// A real link can be moved, and is not checked again, so it counts as one from anywhere to the root.
	if hasRealLinks(link.Mount) && !n.Follows(trust, access.Write, Place{Mount: link.Mount}, "") {
		return trust, errs.Errorf(errs.Permission, "its target %q may be outside of its maker's grants, and a file system would follow it", target).
			WithHint("if it is meant so, an administrator can make it with `ln -s`")
	}
	return trust, nil
}

// CheckStorable refuses a kind of file, by its S_IFMT bits, that an under-store has only with write=back. linked says
// that it has several names.
func CheckStorable(uri string, kind uint32, linked bool) error {
	var what string
	switch store := ufskind.Of(uri); {
	case kind == syscall.S_IFDIR, kind == syscall.S_IFLNK && (store.Links || store.Bucket), kind == syscall.S_IFREG && !linked:
		return nil
	case kind == syscall.S_IFREG:
		what = "a hard link"
	case kind == syscall.S_IFLNK:
		what = "a symbolic link"
	default:
		what = "a pipe, socket or device"
	}
	return errs.Errorf(errs.Unsupported, "only write=back keeps %s in this under-store", what)
}

// hasRealLinks reports whether a mount keeps no trust with its links, which anybody may have made past Millrace.
func hasRealLinks(m fsm.Mount) bool { return m.Native == nil && IsFileSystem(m) }

// holdsFor reports whether whoever has made a link of this origin could have made it in a mount.
func (n *Namespace) holdsFor(origin attr.Origin, m fsm.Mount) bool {
	root := string(origin)
	if root == string(m.Path) || CheckPath(root) != nil {
		return root == string(m.Path)
	}
	from, bound := n.PlaceOf(root)
	return bound && from.Path == "" && !hasRealLinks(from.Mount) && n.state().Access.WritersMayWrite(root, string(m.Path))
}

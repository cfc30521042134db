package namespace

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// CheckPath refuses what is not an absolute, clean path of the namespace.
func CheckPath(p string) error {
	switch {
	case len(p) > block.MaxPathLength:
		return errs.E(errs.Invalid, "check path", "", fmt.Errorf("%d bytes, at most %d are allowed", len(p), block.MaxPathLength))
	case p == "" || p[0] != '/' || path.Clean(p) != p || strings.IndexByte(p, 0) >= 0:
		return errs.E(errs.Invalid, "check path", p, errors.New("want an absolute path without empty, . and .. components"))
	}
	return nil
}

// splitPath returns the parent of a path below an under-store mount, and its
// last component.
func splitPath(p string) (dir, name string) {
	dir, name = path.Split(p)
	if dir != "" {
		dir = dir[:len(dir)-1]
	}
	return dir, name
}

// unlisted reports whether no listing tells whether the path is there; see
// block.Unlisted.
func unlisted(p string) bool {
	_, name := splitPath(p)
	return block.Unlisted(name)
}

// resolve returns the mount that a path belongs to and the path below it.
func resolve(st *fsm.State, p string) (m fsm.Mount, rel string, ok bool) {
	for i := range st.Mounts {
		c := &st.Mounts[i]
		if nspath.Within(p, string(c.Path)) && (!ok || len(c.Path) > len(m.Path)) {
			m, ok = *c, true
		}
	}
	if !ok {
		return fsm.Mount{}, "", false
	}
	return m, relative(p, string(m.Path)), true
}

// relative returns p below dir, which it is, without a leading slash. Unlike nspath.Rel it
// also takes the paths within an under-store, which begin without a slash and whose root is "".
func relative(p, dir string) string {
	return strings.TrimPrefix(strings.TrimPrefix(p, strings.TrimSuffix(dir, "/")), "/")
}

// Absolute returns the namespace path of rel, below the mount at dir.
func Absolute(dir, rel string) string {
	switch {
	case rel == "":
		return dir
	case dir == "/":
		return "/" + rel
	default:
		return dir + "/" + rel
	}
}

// below returns p with a slash behind it: what all paths below it begin with.
func below(p string) string {
	if p == "/" {
		return p
	}
	return p + "/"
}

// holdsMounts reports whether p is a mount point or lies above one. Such a
// path is a directory, whatever an under-store has in its place.
func holdsMounts(st *fsm.State, p string) bool {
	for i := range st.Mounts {
		if nspath.Within(string(st.Mounts[i].Path), p) {
			return true
		}
	}
	return false
}

// inNamespace returns a name that an under-store mount left out with its path in
// the namespace.
func inNamespace(m fsm.Mount, o ufs.LeftOut) ufs.LeftOut {
	o.Path = Absolute(string(m.Path), o.Path)
	return o
}

// shadowed reports whether a mount takes the place of what an under-store has
// at p: the mount is there, above it, or below it.
func shadowed(p string, mounts []string) bool {
	for _, mp := range mounts {
		if nspath.Within(p, mp) || nspath.Within(mp, p) {
			return true
		}
	}
	return false
}

// outermost returns the mount points below p that lie below no other of them,
// in the order of the files below them.
func outermost(st *fsm.State, p string) []string {
	var found []string
	for i := range st.Mounts { // in byte order: a mount comes before those below it
		mp := string(st.Mounts[i].Path)
		if !nspath.StrictlyWithin(mp, p) || slices.ContainsFunc(found, func(o string) bool { return nspath.Within(mp, o) }) {
			continue
		}
		found = append(found, mp)
	}
	slices.SortFunc(found, func(a, b string) int { return cmp.Compare(below(a), below(b)) })
	return found
}

// Place is a path of an under-store.
type Place struct {
	Mount fsm.Mount
	Path  string
}

// Covering returns the places that hold what is at and below p: its own, and
// the under-store mounts below it.
func Covering(st *fsm.State, p string) []Place {
	var found []Place
	if m, rel, ok := resolve(st, p); ok {
		found = append(found, Place{m, rel})
	}
	for i := range st.Mounts {
		if m := st.Mounts[i]; nspath.StrictlyWithin(string(m.Path), p) {
			found = append(found, Place{Mount: m})
		}
	}
	return found
}

// child returns the component of p that is next below dir.
func child(p, dir string) string {
	name, _, _ := strings.Cut(relative(p, dir), "/")
	return name
}

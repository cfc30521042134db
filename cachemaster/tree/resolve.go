package tree

import (
	"strings"
	"syscall"

	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// MaxFollowed is how many symbolic links one path may lead through, as in Linux.
const MaxFollowed = 40

// Grants decides about unverified links.
type Grants interface {
	// LeavesGrant reports whether a link between two paths of a volume would give anybody a level anew.
	LeavesGrant(l access.Level, volume uint64, from, to string) bool
}

// Trust returns that of a symbolic link.
func (n Inode) Trust() attr.Trust {
	switch {
	case !n.GetOpaque():
		return attr.Trusted
	case n.GetByTarget():
		return attr.Unverified
	default:
		return attr.Inert
	}
}

// Follows reports whether masters follow a link between two paths of a volume, in order to read or to write.
func Follows(g Grants, trust attr.Trust, l access.Level, volume uint64, from, to string) bool {
	return trust == attr.Trusted || trust == attr.Unverified && g != nil && !g.LeavesGrant(l, volume, from, to)
}

// NotWritableThrough is the error of a change that would follow an unverified link.
func NotWritableThrough(link string) error {
	return errs.Errorf(errs.Permission, "the symbolic link %q is of unknown origin, and is broken or leads out of a write grant", link).
		WithHint("name the path that it leads to, or have an administrator make the link again")
}

// Resolve returns what is at a path below the root of a volume, for a caller that may change it. It
// follows symbolic links, but one at the end of the path only if told to.
func (t *Tx) Resolve(volume uint64, path string, follow bool) (Inode, error) {
	return (&resolver{t: t, level: access.Write}).fromRoot(volume, path, follow)
}

// ResolveToRead is Resolve for a caller that only reads.
func (t *Tx) ResolveToRead(volume uint64, path string, follow bool) (Inode, error) {
	return (&resolver{t: t, level: access.Read}).fromRoot(volume, path, follow)
}

// Walk is Resolve from a directory.
func (t *Tx) Walk(dir Inode, path string, follow bool) (Inode, error) {
	at, err := (&resolver{t: t, level: access.Write}).walk(dir, path, follow)
	return at.there, err
}

// resolver is one lookup. A link that is inert or leads out of the volume leads to nothing.
type resolver struct {
	t        *Tx
	level    access.Level
	followed int
}

func (r *resolver) fromRoot(volume uint64, path string, follow bool) (Inode, error) {
	v := r.t.Volume(volume)
	if v == nil {
		return Inode{}, errUnbound
	}
	at, err := r.walk(r.t.needInode(v.GetRoot()), path, follow)
	return at.there, err
}

func (r *resolver) walk(dir Inode, path string, follow bool) (at place, err error) {
	for at.there = dir; path != ""; {
		name, rest, more := strings.Cut(path, "/")
		if path = rest; more && rest == "" {
			path = "." // a slash at the end asks for a directory
		}
		if !at.there.IsDir() {
			return place{}, errs.NotDir
		}
		if at = (place{dir: at.there, name: name, there: r.step(at.there, name)}); !at.there.Exists() {
			return place{}, errs.NotFound
		}
		for at.there.Type() == syscall.S_IFLNK && (more || follow) {
			if at, err = r.follow(at); err != nil {
				return place{}, err
			}
		}
	}
	return at, nil
}

// follow returns the target of a link, which may be another one.
func (r *resolver) follow(link place) (place, error) {
	target, trust := string(link.there.GetTarget()), link.there.Trust()
	if r.followed++; trust != attr.Inert && !strings.HasPrefix(target, "/") && r.followed <= MaxFollowed {
		switch to, err := r.walk(link.dir, target, false); {
		case trust == attr.Trusted, err == nil && Follows(r.t.Grants, trust, r.level, link.there.GetVolume(), r.pathOf(link), r.pathOf(to)):
			return to, err
		case r.level == access.Write:
			return place{}, NotWritableThrough(link.name)
		}
	}
	return place{}, errs.Errorf(errs.NotFound, "the symbolic link %q is one that only mounts follow", link.name)
}

func (r *resolver) pathOf(at place) string {
	if n := at.there; n.IsDir() { // which may have been reached as ".."
		return r.t.Path(n.GetParent(), string(n.GetName()))
	}
	return r.t.Path(at.dir.ID, at.name)
}

func (r *resolver) step(dir Inode, name string) Inode {
	switch name {
	case "", ".":
		return dir
	case "..":
		parent, _ := r.t.Inode(dir.GetParent()) // a root has none
		return parent
	default:
		return r.t.Lookup(dir.ID, name)
	}
}

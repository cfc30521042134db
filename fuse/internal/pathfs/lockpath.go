package pathfs

import (
	"millrace/fuse/internal/pathlock"
	"millrace/fuse/internal/shared"
)

// target is a name in the directory of a node, or without a name the node itself.
type target struct {
	node *node
	name string
}

func (t target) path() string {
	switch {
	case t.node == nil:
		return ""
	case t.name == "":
		return t.node.path()
	default:
		return shared.Join(t.node.path(), t.name)
	}
}

// lockPath locks the path of a target. A request holds one path lock at a time, and none while it
// has pages locked. Holders wait only for calls that end with the mount, so every wait ends.
func (f *FS) lockPath(mode pathlock.Mode, t target) *pathlock.Lock {
	return f.lockPaths(mode, t, target{})
}

// lockPaths locks the paths of two targets, and follows them if they are renamed meanwhile. A read-only
// mount needs no lock, and gets nil.
func (f *FS) lockPaths(mode pathlock.Mode, first, second target) *pathlock.Lock {
	if f.Through == nil {
		return nil
	}
	for {
		l := f.paths.Lock(mode, first.path(), second.path())
		if l.Path == first.path() && l.Second == second.path() {
			return l
		}
		l.Unlock()
	}
}

// steady keeps a node from being renamed until it is unlocked.
func (f *FS) steady(id uint64) *pathlock.Lock {
	return f.lockPath(pathlock.Read, target{node: f.table.get(id)})
}

package fuse

import "millrace/fuse/internal/pathlock"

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
		return join(t.node.path(), t.name)
	}
}

// lockPath locks the path of a target. A request holds one path lock at a time, and none while it
// has pages locked. Holders wait only for calls that end with the mount, so every wait ends.
func (w *writable) lockPath(mode pathlock.Mode, t target) *pathlock.Lock {
	return w.lockPaths(mode, t, target{})
}

// lockPaths locks the paths of two targets, and follows them if they are renamed meanwhile.
func (w *writable) lockPaths(mode pathlock.Mode, first, second target) *pathlock.Lock {
	for {
		l := w.paths.Lock(mode, first.path(), second.path())
		if l.Path == first.path() && l.Second == second.path() {
			return l
		}
		l.Unlock()
	}
}

package edit

import (
	"path"
	"slices"

	"millrace/internal/changes"
	"millrace/internal/nspath"
)

// A change of a name changes its directory. A new name may also bring the directories
// above it, and so change all of them up to its base: the deepest one that was there before.

// maxBases bounds the names that are about to be made and whose base is remembered.
const maxBases = 32 << 10

// noteBase remembers a base of p. Of two, the higher one stays: the other may have come
// with a file that is not committed yet.
func (e *Editor) noteBase(p, dir string) {
	if was, known := e.bases.Peek(p); !known || len(dir) < len(was) {
		e.bases.Add(p, dir)
	}
}

// changed tells of single paths and whole trees that have changed in directories that were there.
func (e *Editor) changed(paths, trees []string) {
	dirs := slices.Clone(trees)
	for _, p := range slices.Concat(paths, trees) {
		dirs = append(dirs, e.dirsAbove(p, func(string) bool { return true })...)
	}
	if len(paths)+len(trees) > 0 {
		e.made(trees) // one of them may be where a directory was renamed to
		e.ns.Wrote(paths, trees)
		e.announce(paths, trees, dirs)
	}
}

// dirsChangedBy returns the directories that were made or changed by making p. Where its
// base is not known, a directory counts as new unless the namespace has seen it.
func (e *Editor) dirsChangedBy(p string) []string {
	isBase := e.ns.WasDir
	if base, known := e.bases.Peek(p); known {
		e.bases.Remove(p)
		isBase = func(dir string) bool { return dir == base }
	}
	dirs := e.dirsAbove(p, isBase)
	e.made(dirs[:max(len(dirs)-1, 0)])
	return dirs
}

// madeDir tells of a directory that the namespace knows to be new.
func (e *Editor) madeDir(p string) {
	e.made([]string{p})
	e.announce([]string{p}, nil, append(e.dirsChangedBy(p), p))
}

// dirsAbove returns the directories above p in its under-store, up to the first that is last.
func (e *Editor) dirsAbove(p string, last func(dir string) bool) (dirs []string) {
	at, _ := e.ns.PlaceOf(p)
	for dir := range changes.Upward(path.Dir(p)) {
		if !nspath.Within(dir, string(at.Mount.Path)) {
			break
		}
		if dirs = append(dirs, dir); last(dir) {
			break
		}
	}
	return dirs
}

// announce has directories touched, and only then invalidated with the names in them.
// The namespace must know of the change itself already.
func (e *Editor) announce(paths, trees, dirs []string) {
	slices.Sort(dirs)
	dirs = slices.Compact(dirs)
	e.ns.Touched(dirs)
	e.touch(dirs)
	e.tell(slices.Concat(paths, dirs), trees)
}

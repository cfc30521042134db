package namespace

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"

	"millrace/internal/changes"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// seenCost is what a seenFile, or the path of a tree, costs beside its text, in bytes.
const seenCost = 32

// seenFile is a file as it was once.
type seenFile struct {
	path    string // in the namespace
	version uint64
}

func seenAs(p string, info *ufs.Info) seenFile {
	return seenFile{path: p, version: xxhash.Sum64String(info.Tag) + uint64(info.Size)}
}

func (f seenFile) cost() int64 { return int64(seenCost + len(f.path)) }

func byPath(a, b seenFile) int { return strings.Compare(a.path, b.path) }

// treeSet is a set of paths, each with all that is below it.
type treeSet map[string]bool

func (s treeSet) covers(p string) bool {
	for at := range changes.Upward(p) {
		if s[at] {
			return true
		}
	}
	return false
}

// baseline holds what the last syncs found. It is apart from the metadata cache, which
// takes in changes silently whenever a reader asks. It is safe for concurrent use.
type baseline struct {
	bound int64 // bytes

	mu    sync.Mutex
	trees treeSet    // of which all files are known
	files []seenFile // by path
}

// at returns the files at and below p, and the trees of which all are known.
func (b *baseline) at(p string) ([]seenFile, treeSet) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var files []seenFile
	for _, f := range b.files {
		if nspath.Within(f.path, p) {
			files = append(files, f)
		}
	}
	trees := treeSet{}
	maps.Copy(trees, b.trees)
	return files, trees
}

// replace enters all files at and below p, if they fit.
func (b *baseline) replace(p string, files []seenFile) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.files = slices.DeleteFunc(b.files, func(f seenFile) bool { return nspath.Within(f.path, p) })
	if len(files) > 0 {
		i, _ := slices.BinarySearchFunc(b.files, files[0], byPath)
		b.files = slices.Insert(b.files, i, files...)
	}
	if !b.trees.covers(p) {
		b.trees[p] = true
	}
	var bytes int64
	for _, f := range b.files {
		bytes += f.cost()
	}
	for tree := range b.trees {
		bytes += int64(seenCost + len(tree))
	}
	if bytes > b.bound {
		b.forgetLocked(p)
	}
}

// forget drops the trees that have anything in common with that at p.
func (b *baseline) forget(p string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.forgetLocked(p)
}

func (b *baseline) forgetLocked(p string) {
	maps.DeleteFunc(b.trees, func(tree string, _ bool) bool { return nspath.Within(tree, p) || nspath.Within(p, tree) })
	b.files = slices.Clone(slices.DeleteFunc(b.files, func(f seenFile) bool { return !b.trees.covers(f.path) }))
}

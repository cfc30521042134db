package tree

import (
	"iter"
	"slices"
	"strings"
)

// entryKey returns the key of a name for the inode n.
func entryKey(dir uint64, name string, n Inode) string {
	if n.IsDir() {
		name += "/"
	}
	return key(entries, dir) + name
}

// Lookup returns what has a name in a directory; the zero value if nothing has.
func (t *Tx) Lookup(dir uint64, name string) Inode {
	k := key(entries, dir) + name
	value := t.get(k)
	if value == nil {
		if value = t.get(k + "/"); value == nil {
			return Inode{}
		}
	}
	return t.needInode(number(value))
}

// Children yields what a directory has from a key on, with its keys: the names, with a slash
// behind those of directories.
func (t *Tx) Children(dir uint64, from string) iter.Seq2[string, Inode] {
	return func(yield func(string, Inode) bool) {
		for k, value := range t.scan(key(entries, dir), from) {
			if !yield(k, t.needInode(number(value))) {
				return
			}
		}
	}
}

// ChildNames returns up to limit names of a directory.
func (t *Tx) ChildNames(dir uint64, limit int) []string {
	names := t.rests(key(entries, dir), limit)
	for i := range names {
		names[i] = strings.TrimSuffix(names[i], "/")
	}
	return names
}

// Path returns the path of a name in a directory, below the root of its volume.
func (t *Tx) Path(dir uint64, name string) string {
	names := []string{name}
	for n, _ := t.Inode(dir); n.GetParent() != 0; n, _ = t.Inode(n.GetParent()) {
		names = append(names, string(n.GetName()))
	}
	slices.Reverse(names)
	return strings.Join(names, "/")
}

// Paths yields the paths of an inode below the root of its volume; of a removed one, its last.
func (t *Tx) Paths(n Inode) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield(t.Path(n.GetParent(), string(n.GetName()))) || n.GetLinks() < 2 {
			return
		}
		for rest := range t.scan(key(links, n.ID), "") {
			if !yield(t.Path(number(rest), rest[numberSize:])) {
				return
			}
		}
	}
}

// At returns what is at a path below the root of a volume, without following links; the zero
// value if nothing is.
func (t *Tx) At(volume uint64, path string) Inode {
	dir, name := t.Volume(volume).GetRoot(), ""
	for next := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if name != "" { // the entry says that it is a directory, so its inode is not read
			dir = number(t.get(key(entries, dir) + name + "/"))
		}
		name = next
	}
	if name != "" {
		return t.Lookup(dir, name)
	}
	root, _ := t.Inode(dir)
	return root
}

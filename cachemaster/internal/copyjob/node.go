package copyjob

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"
	"syscall"
	"time"

	"millrace/block"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/ufs"
)

// record describes a name, as a manifest does.
type record struct {
	// key is the path below the root, which is "". That of a directory ends in a slash, so that
	// trees are in the byte order of their keys.
	key    string
	kind   uint32 // the S_IFMT bits
	size   int64
	attr   attr.Change // what is known
	link   string
	device uint32
	group  string // is the same for the names of one file; empty if it has one

	origin   attr.Origin // of a link
	withheld bool        // a link that only the manifest has, although its under-store has links

	// guard is what a bucket's index has beside it. It narrows attr or stands in for it, and goes into no manifest.
	guard attr.Change

	from *manifestFile // that has this record; nil if none
	// private says that it is in a copy whose manifest lacks its mode. It is made for its owner alone.
	private bool
}

func (r *record) isDir() bool     { return r.kind == syscall.S_IFDIR }
func (r *record) isRegular() bool { return r.kind == syscall.S_IFREG }

// node is a name in a tree. Its record is what a copy of it gets.
type node struct {
	record

	stored   *stored       // nil if only a manifest has it
	manifest *record       // nil if none has it
	ticket   *block.Ticket // of a regular file that is stored
	// recorded says that it is a regular file that is still as its manifest describes it.
	recorded  bool
	misplaced bool  // a link that was listed as a directory
	newer     bool  // an object that was stored after its manifest
	wasListed bool  // only the target's manifest has it, and the source had it in the first pass
	nested    *node // the manifest in a directory below the root; nil if there is none

	// A node with an error is something that could not be listed. It has a path and nothing else, and
	// its place in the order is only approximate.
	err  error
	path string
}

// stored is a name as its under-store has it.
type stored struct {
	record

	modified time.Time
	inode    attr.Inode     // zero outside of trees
	hasAttr  bool           // its type is known, and not that of what a link leads to
	indexed  *manifest.Line // of a bucket's index, which is as current as a tree; nil if it has none
	isObject bool           // modified is when it was uploaded
	followed bool           // it is a link that is copied as what it leads to
	closed   bool           // modes do not let the job read it
}

// nodes is a tree in the order of its keys. It ends after an error.
type nodes = iter.Seq2[*node, error]

// nodeOf describes what was listed at a path below the root.
func nodeOf(ns *namespace.Namespace, f *namespace.File, below string) *node {
	info, s := f.Info, &stored{key: below, kind: syscall.S_IFREG, modified: f.Info.MTime}
	if info.Attr.IsIndexed() {
		s.indexed = cmp.Or(ns.Index(f.Mount).Get(strings.TrimPrefix(info.Key(), "/")), &manifest.Line{})
	}
	if s.indexed != nil && s.indexed.Copied { // the manifest says more
		s.guard, s.indexed, info.Attr = guardOf(s.indexed), nil, nil
	}
	s.followed = info.Attr != nil && info.Attr.Via != ""
	s.hasAttr = info.Attr != nil && !s.followed
	s.isObject = !s.hasAttr && !namespace.IsFileSystem(f.Mount)
	if info.Type == ufs.Dir {
		s.kind = syscall.S_IFDIR
	}
	if !info.MTime.IsZero() && (!s.isObject || !s.isDir()) {
		s.attr.MTime = new(info.MTime)
	}
	if info.Attr != nil {
		s.addAttr(info.Attr, string(f.Mount.Path))
	}
	n := &node{stored: s, misplaced: info.Type == ufs.Dir && !s.isDir()}
	switch {
	case s.isDir() && below != "":
		s.key += "/"
	case s.isRegular():
		s.size, n.ticket = info.Size, ns.Ticket(f)
		if s.inode.Links > 1 { // the number alone may come again in another cluster
			s.group = fmt.Sprintf("%.12x", sha256.Sum256(fmt.Appendln(nil, s.inode.Number, info.Tag, info.Size, info.MTime.UnixNano())))
		}
	}
	n.record = s.record
	return n
}

func (s *stored) addAttr(a *attr.Attr, root string) {
	known := a.Known()
	if a.Link != "" { // all else describes what it leads to
		s.kind, s.link, s.attr = syscall.S_IFLNK, a.Link, attr.Change{UID: known.UID, GID: known.GID}
		s.origin = a.Trust.Origin(root)
		return
	}
	if a.Inode != nil {
		s.inode, s.kind, s.device = *a.Inode, a.Inode.Type, a.Inode.Device
	}
	s.attr = s.attr.Then(known)
}

// sameTime compares a time that was set with what an under-store has made of it. HDFS keeps milliseconds.
func sameTime(want, has *time.Time) bool {
	return want != nil && has != nil && (want.Equal(*has) || want.Truncate(time.Millisecond).Equal(*has))
}

// pair is what two trees have at one key. One of the two may be nil.
type pair struct {
	a, b *node
	// The next keys of the trees; empty at their ends.
	nextA, nextB string
}

// join yields the keys of both trees. A node with an error comes alone.
func join(a, b nodes) iter.Seq2[pair, error] {
	return func(yield func(pair, error) bool) {
		pullA, stopA := iter.Pull2(a)
		defer stopA()
		pullB, stopB := iter.Pull2(b)
		defer stopB()
		goOn := true
		next := func(pull func() (*node, error, bool), alone func(*node) pair) *node {
			for goOn {
				switch n, err, _ := pull(); {
				case err != nil:
					yield(pair{}, err)
					goOn = false
				case n == nil || n.err == nil:
					return n
				default:
					goOn = yield(alone(n), nil)
				}
			}
			return nil
		}
		var x, y *node
		for p := (pair{a: &node{}, b: &node{}}); goOn; goOn = yield(p, nil) {
			if p.a != nil {
				x = next(pullA, func(n *node) pair { return pair{a: n} })
			}
			if p.b != nil {
				y = next(pullB, func(n *node) pair { return pair{b: n} })
			}
			switch {
			case !goOn || x == nil && y == nil:
				return
			case y == nil || x != nil && x.key < y.key:
				p = pair{a: x, nextB: keyOf(y)}
			case x == nil || y.key < x.key:
				p = pair{b: y, nextA: keyOf(x)}
			default:
				p = pair{a: x, b: y}
			}
		}
	}
}

func keyOf(n *node) string {
	if n == nil {
		return ""
	}
	return n.key
}

// mayBeDir reports whether a tree whose next key is given can have a directory with the name of a
// file that it lacks. Only keys that begin with the name lie between the two.
func mayBeDir(file, next string) bool { return strings.HasPrefix(next, file) && next <= file+"/" }

// passed remembers the files of a walk for as long as a directory of the same name can follow.
type passed []*node

func (p *passed) add(n *node) { p.at(n.key); *p = append(*p, n) }

// at returns the file whose name is that of the directory with this key, or of one above it; nil
// if there is none.
func (p *passed) at(key string) *node {
	for len(*p) > 0 && !strings.HasPrefix(key, (*p)[len(*p)-1].key) {
		*p = (*p)[:len(*p)-1]
	}
	for _, n := range *p {
		if strings.HasPrefix(key[len(n.key):], "/") {
			return n
		}
	}
	return nil
}

// maxKeys bounds a keySet.
const maxKeys = 100_000

// keySet holds keys without their final slashes. The zero value is empty.
type keySet map[string]bool

// add is false if the set is full.
func (s *keySet) add(key string) bool {
	if *s == nil {
		*s = make(keySet)
	}
	if len(*s) < maxKeys {
		(*s)[key] = true
	}
	return (*s)[key]
}

// covers reports whether it has a key, or a directory above it.
func (s *keySet) covers(key string) bool {
	for ; key != "" && len(*s) > 0; key = key[:max(strings.LastIndexByte(key, '/'), 0)] {
		if (*s)[key] {
			return true
		}
	}
	return false
}

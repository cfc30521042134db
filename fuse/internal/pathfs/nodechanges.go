package pathfs

import (
	"time"

	"github.com/cespare/xxhash/v2"

	"millrace/client"
	"millrace/internal/nspath"
)

// What the changes that this mount makes do to the table of nodes. The caller has locked
// the paths.

// draftAt returns the draft of a path's writing node; nil if it has none. With refer, a
// reference of the kernel to that node is counted.
func (t *table) draftAt(p string, refer bool) *draft {
	_, s := t.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := s.byPath[p]; n != nil; n = n.older {
		if d := n.draft(); d != nil {
			if refer {
				n.lookups++
				t.record(n)
			}
			return d
		}
	}
	return nil
}

// attach makes n the writing node of d. It reports false if somebody reads n, and is to
// go on with that version. Readers of an empty file have nothing to lose, and stay: such
// files serve as locks, and the kernel keeps those of fcntl(2) by node.
func (t *table) attach(n *node, d *draft) bool {
	s := t.lock(n)
	defer s.mu.Unlock()
	if o := n.opening; o != nil && (n.size > 0 || o.lost > 0) {
		return false
	}
	n.attach(d)
	t.record(n)
	return true
}

// attachNew makes a new node of e's path the writing node of d.
func (t *table) attachNew(e *client.Entry, d *draft) {
	index, s := t.shard(e.Path)
	s.mu.Lock()
	defer s.mu.Unlock()
	t.add(index, e, t.epoch.Moment(time.Now())).attach(d)
}

// attach counts the draft as an open and as a reference. The shard's lock is held.
func (n *node) attach(d *draft) {
	if n.opening == nil {
		n.opening = &opening{entry: &client.Entry{Path: n.path()}}
	}
	d.node, d.opening = n, n.opening
	n.lookups++
	n.opening.count++
	n.opening.draft = d
	n.opening.readFrom(&source{writer: d.writer.Writer})
}

// openDraft counts an open of a writing node, and reports false if the draft has ended.
func (t *table) openDraft(d *draft) bool {
	s := t.lock(d.node)
	defer s.mu.Unlock()
	if d.opening.draft != d {
		return false
	}
	d.opening.count++
	return true
}

// detach makes a writing node a normal one, of the version that was committed last; a
// removed one goes on looking as it does. It reports whether somebody still reads it.
func (t *table) detach(d *draft) (read bool) {
	n, e, last := d.node, d.writer.Entry(), d.shows()
	s := t.lock(n)
	defer s.mu.Unlock()
	if e == nil || n.removed.Load() {
		n.version = last
	} else {
		n.become(e, t.epoch.Moment(time.Now()))
		d.opening.entry = e
	}
	d.opening.draft, n.retired = nil, false
	t.record(n)
	t.recordOpeningLocked(n, d.opening)
	return d.opening.count > 1
}

// relabel has a node show e, whose bytes are those that its readers have.
func (t *table) relabel(n *node, e *client.Entry) {
	s := t.lock(n)
	defer s.mu.Unlock()
	n.version, n.checked = versionOf(e), t.epoch.Moment(time.Now())
	if t.record(n); !n.idle() {
		n.opening.entry = e
		t.recordOpeningLocked(n, n.opening)
	}
}

// setNumber gives a node that is about to be removed its last inode number.
func (t *table) setNumber(n *node, ino uint64) {
	s := t.lock(n)
	defer s.mu.Unlock()
	n.ino = ino
}

// amend has a node show a change of attributes until a master is asked again.
func (t *table) amend(n *node, c client.AttrChange) {
	now := time.Now()
	s := t.lock(n)
	defer s.mu.Unlock()
	if n.Attr != nil {
		n.version, n.checked = n.with(c, now), t.epoch.Moment(now)
		t.record(n)
	}
}

// remove takes the name from the nodes of a path. They live on for those who hold them.
func (t *table) remove(p string) {
	_, s := t.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := s.byPath[p]; n != nil; n = n.older {
		n.removed.Store(true)
		t.record(n)
	}
	delete(s.byPath, p)
}

// rename gives the nodes of a path another one, and returns the inode numbers that are
// derived for them now, by those before.
func (t *table) rename(from, to string) map[uint64]uint64 {
	i, old := t.shard(from)
	j, next := t.shard(to)
	t.shards[min(i, j)].mu.Lock()
	defer t.shards[min(i, j)].mu.Unlock()
	if i != j {
		t.shards[max(i, j)].mu.Lock()
		defer t.shards[max(i, j)].mu.Unlock()
	}
	numbers := make(map[uint64]uint64)
	for n := old.byPath[from]; n != nil; n = n.older {
		numbers[n.ino] = n.ino ^ xxhash.Sum64String(from) ^ xxhash.Sum64String(to)
		n.ino = numbers[n.ino]
		n.renamed.Store(&location{path: to, shard: next})
		t.record(n)
	}
	if first := old.byPath[from]; first != nil {
		next.byPath[to] = first
		delete(old.byPath, from)
	}
	return numbers
}

// pathsBelow returns the paths below a directory of which the kernel has nodes.
func (t *table) pathsBelow(dir string) (all []string) {
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		for p := range s.byPath {
			if nspath.StrictlyWithin(p, dir) {
				all = append(all, p)
			}
		}
		s.mu.Unlock()
	}
	return all
}

package fuse

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/client"
	"millrace/internal/nspath"
)

// draft is a file that is open for writing: one writer, which all descriptors of its
// writing node share, and what tells when to commit it.
type draft struct {
	writer  *client.Writer
	node    *node
	opening *opening
	ino     uint64
	// apart says that readers have stayed behind on another node. Then the file gets
	// another inode number in the end, by which tail -F learns of it.
	apart  bool
	ended  chan struct{}
	failed atomic.Bool
	// invalidations counts those of its path since its version was known to be the newest.
	invalidations atomic.Uint64
	superseded    atomic.Bool // it has lost its name to a newer version
	// holds counts the descriptors that may write, and the expected ones. It changes
	// under the path lock, which also guards expected and emptiedBy.
	holds     atomic.Int32
	expected  []*expectation
	emptiedBy uint32 // the process whose open made or emptied the file last; else 0
	// closing is set while the last thing that happened was a FLUSH of the only holder.
	closing atomic.Bool

	mu        sync.Mutex
	base      version           // committed last, or as the file was made
	pending   client.AttrChange // how the file differs from it
	changed   time.Time         // when it did last; zero if it does not
	changes   uint64            // counts those of the bytes
	committed uint64            // how many of them are
	authors   map[uint64]uint64 // the last change of each lock owner, unless it is committed
}

// Authors that are no lock owner.
const (
	// anybody changed the file by a request that does not tell who: each FLUSH commits.
	anybody uint64 = iota
	// nobody is the author of the empty file with which an open begins.
	nobody
)

func newDraft(w *client.Writer, base version, ino uint64) *draft {
	return &draft{writer: w, base: base, ino: ino, ended: make(chan struct{}), authors: make(map[uint64]uint64)}
}

// shows returns what the file looks like now.
func (d *draft) shows() version {
	size := d.writer.Size()
	d.mu.Lock()
	defer d.mu.Unlock()
	v := d.base
	if !d.changed.IsZero() {
		v = v.with(d.pending, d.changed)
	}
	v.size, v.ino = size, d.ino
	return v
}

// wrote notes that the writer has been given a change of the bytes, even if it failed:
// the author's close is to tell of that.
func (d *draft) wrote(author uint64) {
	now := time.Now()
	d.closing.Store(false)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.changes++
	d.changed, d.pending.MTime = now, &now
	if author != nobody {
		d.authors[author] = d.changes
	}
}

// setAttr changes attributes.
func (d *draft) setAttr(c client.AttrChange) error {
	if err := d.writer.SetAttr(c); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.changed, d.pending = time.Now(), d.pending.Then(c)
	return nil
}

func (d *draft) pendingAttr() client.AttrChange {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pending
}

// progress returns the number of changes, and whether some are not committed.
func (d *draft) progress() (changes uint64, dirty bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changes, d.changes > d.committed
}

// owes reports whether a lock owner has written what is not committed, and whether all
// that is not is the empty file of an open.
func (d *draft) owes(owner uint64) (written, onlyEmptied bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.authors[owner] > 0 || d.authors[anybody] > 0, d.changes > d.committed && len(d.authors) == 0
}

// stored notes that e has so many of the changes.
func (d *draft) stored(e *client.Entry, changes uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.base, d.committed = versionOf(e), changes
	maps.DeleteFunc(d.authors, func(_, last uint64) bool { return last <= changes })
	if changes == d.changes {
		d.changed, d.pending = time.Time{}, client.AttrChange{}
	}
}

// awaitRelease waits a moment for the end of a draft that seems to be closed. The kernel
// lets close(2) return before RELEASE is answered, so the program's next call may overtake it.
func (d *draft) awaitRelease() {
	if !d.closing.Load() {
		return
	}
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case <-d.ended:
	case <-timeout.C:
		d.closing.Store(false) // only a copy of the descriptor was closed
	}
}

// draftSet holds the drafts of a mount. The zero value is empty. It is safe for concurrent use.
type draftSet struct {
	mu  sync.Mutex
	all map[*draft]struct{}
}

func (s *draftSet) add(d *draft) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = make(map[*draft]struct{})
	}
	s.all[d] = struct{}{}
}

func (s *draftSet) remove(d *draft) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, d)
}

func (s *draftSet) len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all)
}

func (s *draftSet) list() []*draft {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.all))
}

// below returns the drafts that have a name in the tree of a directory, in a steady order.
func (s *draftSet) below(dir string) []*draft {
	list := slices.DeleteFunc(s.list(), func(d *draft) bool { return d.node.removed.Load() || !nspath.StrictlyWithin(d.node.path(), dir) })
	slices.SortFunc(list, func(a, b *draft) int { return cmp.Compare(a.node.id, b.node.id) })
	return list
}

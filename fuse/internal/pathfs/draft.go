package pathfs

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/nspath"
)

// draft is a file that is open for writing: one writer, which all descriptors of its
// writing node share, and what tells when to commit it.
type draft struct {
	writer  *openfile.Draft
	node    *node
	opening *opening
	ino     uint64
	// apart says that readers have stayed behind on another node. Then the file gets
	// another inode number in the end, by which tail -F learns of it.
	apart      bool
	lost       bool // in a crash
	ended      chan struct{}
	failed     atomic.Bool
	incomplete atomic.Bool // its last write has timed out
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

	mu      sync.Mutex
	base    version           // committed last, or as the file was made
	pending client.AttrChange // how the file differs from it
	changed time.Time         // when it did last; zero if it does not
}

func newDraft(w *client.Writer, base version, ino uint64) *draft {
	return &draft{writer: openfile.NewDraft(w), base: base, ino: ino, ended: make(chan struct{})}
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
	d.writer.Changed(author)
	d.changed, d.pending.MTime = now, &now
}

// isIncomplete reports whether a commit would replace the file by one that lacks its end.
func (d *draft) isIncomplete() bool {
	emptied, _ := d.writer.Rewriting()
	return emptied && d.incomplete.Load()
}

func (d *draft) truncate(size int64) error {
	err := d.writer.Truncate(size)
	if err == nil {
		d.incomplete.Store(false)
	}
	return err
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

// stored notes that e has so many of the changes.
func (d *draft) stored(e *client.Entry, changes uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.base = versionOf(e); d.writer.Committed(changes) {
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

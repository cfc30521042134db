package treefs

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/internal/attr"
	"millrace/internal/ledger"
)

// treeBit is set in the IDs of the nodes of trees, unless one is the root of the mount.
const treeBit = 1 << 63

// node is what a node ID in a tree stands for: an inode, and while it is open, one version of
// it. An open node is pinned to that version, or live: then it follows all changes.
type node struct {
	id, mount, inode uint64
	back             bool   // under write-back
	lookups          uint64 // references that the kernel holds; changed with both the table's lock and its own

	// io is held to open, close or change the file, and shared by the reads of a live node. It is
	// taken before all other locks.
	io   sync.RWMutex
	open *openInode // nil while nobody has it open
	// oldPages has every open drop the kernel's pages, until a read shows that one of them has. An
	// open may overtake the one that was answered before it.
	oldPages  atomic.Bool
	dropped   atomic.Pointer[chan struct{}] // closed when the invalidations of its pages so far are done
	mirrors   atomic.Pointer[[]uint64]      // see mirror.go
	unnamed   atomic.Bool                   // O_TMPFILE has made it, and nobody has linked it
	discarded atomic.Bool                   // it had no name at its last close, which so has committed nothing

	mu        sync.Mutex
	name      string // the path at which the kernel has it
	nameSince time.Time
	named     time.Time     // until when the kernel may go by that name
	misnamed  bool          // a lookup has shown that it has another
	latest    *client.Entry // nil for a regular file that is not open
	version   *client.Entry // nil unless it is open; changed with io held too, as are the next two
	live      bool
	unsaved   *unsaved  // nil if all is committed
	passed    bool      // it is passed through, or its first open is still trying that
	reported  bool      // that it misses an edit for that reason
	checked   time.Time // when a read last asked for the newest version
	size      kernelSize
	record    ledger.Slot
	paged     uint64 // the version that the kernel's pages are of; 0: of none

	// The permissions that the kernel was told last, the inode's ctime with them, and when that was.
	shown               attr.Permissions
	shownCTime, shownAt time.Time
}

// unsaved is how a file looks with what is not committed.
type unsaved struct {
	size, written       int64
	atime, mtime, ctime time.Time // atime may be zero
	due                 time.Time // when it is committed by time
	awaited             bool      // another mount waits for that
	lost                bool      // in a crash
}

func (n *node) child(name string) client.Name {
	return client.Name{Mount: n.mount, Dir: n.inode, Name: name}
}

func (n *node) path() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.name
}

func (n *node) known() *client.Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latest
}

// rename enters the path at which the kernel has n, and for how long it caches that. The lock is held.
func (n *node) rename(p string, cached time.Duration) {
	if n.name, n.nameSince, n.named, n.misnamed = p, time.Now(), (time.Time{}), false; cached > 0 {
		n.named = n.nameSince.Add(cached + kernel.AttrGrace)
	}
}

// learn enters an answer of the leader, unless a later one is known, and returns the latest. The
// lock is held.
func (n *node) learn(e *client.Entry) *client.Entry {
	if old := n.latest; old != nil && (isNewer(old, e) || n.version != nil && e.Ticket == nil) { // as in a listing
		return old
	}
	if n.version != nil || e.Inode().Type != fileattr.TypeFile {
		n.latest = e
	}
	return e
}

// isNewer goes by the leader's time of the last change. Since that may be set back, it counts only
// among recent answers.
func isNewer(known, e *client.Entry) bool {
	if known.Attr.CTime.Equal(e.Attr.CTime) || e.Asked.Sub(known.Asked) > cacheTimeout {
		return known.Asked.After(e.Asked)
	}
	return known.Attr.CTime.After(e.Attr.CTime)
}

// touch enters that this mount has changed the name of child in a directory.
func (n *node) touch(child *client.Entry) {
	n.amend(func(e *client.Entry) {
		if at := child.Attr.CTime; at.After(e.Attr.CTime) {
			e.MTime, e.Attr.CTime = at, at
		}
	})
	if child.Dir { // which counts among its links
		n.expire()
	}
}

// expire has the leader asked for the attributes of a directory.
func (n *node) expire() { n.amend(func(e *client.Entry) { e.Asked = time.Time{} }) }

func (n *node) amend(change func(*client.Entry)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.latest != nil {
		e := *n.latest
		e.Attr = new(*e.Attr)
		change(&e)
		n.latest = &e
	}
}

// view is a node as programs see it.
type view struct {
	client.Entry

	bytes        int64
	atime, ctime time.Time
	news         bool // the node is open, and has just heard of a version that the kernel cannot tell by size or time
}

// show enters an answer of the leader, and returns what the kernel is to be told.
func (n *node) show(e *client.Entry) view {
	n.mu.Lock()
	defer n.mu.Unlock()
	e = n.learn(e)
	content := e
	if n.isBehind(e) || n.isHeldBack(e) || n.version != nil && n.version.Inode().Version > e.Inode().Version {
		content = n.version
	}
	v := view{Entry: *e, bytes: content.Inode().Bytes, atime: e.Attr.ATime, ctime: e.Attr.CTime}
	v.news = n.version != nil && content.Inode().Version > max(n.version.Inode().Version, n.size.version) &&
		content.Size == n.version.Size && content.MTime.Equal(n.version.MTime)
	v.Size, v.MTime = content.Size, content.MTime
	if u := n.unsaved; u != nil {
		v.Size, v.bytes, v.MTime, v.atime = u.size, min(u.size, v.bytes+u.written), u.mtime, cmp.Or(u.atime, v.atime)
		if u.ctime.After(v.ctime) {
			v.ctime = u.ctime
		}
	}
	if reserved := e.Inode().Reserved; reserved > 0 {
		v.bytes = max(v.bytes, e.Inode().Bytes+reserved)
	}
	n.size.tell(v.Size, content.Inode().Version)
	return v
}

// table holds the nodes that the kernel has of trees. It is safe for concurrent use.
type table struct {
	root   *node // nil unless the root of the mount is in a tree
	ledger *ledger.Ledger

	mu      sync.RWMutex
	last    uint64
	byID    map[uint64]*node
	current map[uint64]*node // what lookups find, by inode
	writing map[*node]struct{}
}

func newTable(root *client.Entry, l *ledger.Ledger) *table {
	t := &table{ledger: l, last: treeBit, byID: map[uint64]*node{}, current: map[uint64]*node{}, writing: map[*node]struct{}{}}
	if inode := root.Inode(); inode != nil && !root.WriteBack {
		t.root = &node{id: kernel.RootID, mount: root.MountID, inode: inode.Number, name: root.Path, latest: root}
	}
	return t
}

// get returns nil for a node that is in no tree.
func (t *table) get(id uint64) *node {
	switch {
	case id == kernel.RootID:
		return t.root
	case id&treeBit == 0:
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byID[id]
}

// of returns the node that lookups find of an inode; nil if the kernel has none.
func (t *table) of(inode uint64) *node {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.current[inode]
}

func (t *table) len() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.byID)
}

// refer counts a reference of the kernel to the node for an entry, whose path it caches for a time.
func (t *table) refer(e *client.Entry, p string, named time.Duration) *node {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.current[e.Inode().Number]
	if n != nil {
		n.mu.Lock()
		if n.isBehind(e) {
			n.mu.Unlock()
			n = nil
		}
	}
	if n == nil {
		t.last++
		n = &node{id: t.last, mount: e.MountID, inode: e.Inode().Number, back: e.WriteBack, size: kernelSize{bytes: e.Size, version: e.Inode().Version}}
		t.byID[n.id], t.current[n.inode] = n, n
		n.mu.Lock()
	}
	defer n.mu.Unlock()
	n.lookups++
	n.rename(p, named)
	return n
}

// retire has lookups find another node.
func (t *table) retire(n *node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current[n.inode] == n {
		delete(t.current, n.inode)
	}
}

// hold counts a reference of the mount itself.
func (t *table) hold(n *node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookups++
}

func (t *table) forget(n *node, count uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookups -= min(count, n.lookups)
	if t.record(n); n.lookups == 0 {
		if delete(t.byID, n.id); t.current[n.inode] == n {
			delete(t.current, n.inode)
		}
	}
}

// setWriting enters whether a node has a writer.
func (t *table) setWriting(n *node, writing bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if writing {
		t.writing[n] = struct{}{}
	} else {
		delete(t.writing, n)
	}
}

// unsaved returns the nodes that have changes which are not committed, and that match. Their locks are held for that.
func (t *table) unsaved(match func(*node) bool) (all []*node) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for n := range t.writing {
		n.mu.Lock()
		if n.unsaved != nil && match(n) {
			all = append(all, n)
		}
		n.mu.Unlock()
	}
	return all
}

package pathfs

import (
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/packtime"
	"millrace/internal/ledger"
)

// node is what a node ID stands for: a directory, or a file in one version for
// as long as anybody has it open. There is one for each name that the kernel
// knows, so it is kept small; the master's answer about the path is in the entry
// cache.
type node struct {
	id        uint64
	firstPath string
	renamed   atomic.Pointer[location] // nil while it has its first path
	// resizing is until when the kernel may have the size of another version; see resize.go.
	resizing atomic.Int64
	// removed is set when this mount has taken the node's name away.
	removed atomic.Bool
	// superseded is set while the path is known to have another version than
	// the node.
	superseded atomic.Bool
	// unsettled is set while the kernel may have pages of the version from
	// when it could still change.
	unsettled atomic.Bool
	// moves counts the versions that the node has had, and told is of which move
	// the kernel knows: until then it may have the pages and the size of another.
	moves, told atomic.Uint32
	// tried is set when bytes of the version could be had.
	tried atomic.Bool
	// removal is part of the key of the file's locks.
	removal atomic.Uint32
	dir     bool
	link    bool // a symbolic link

	// Guarded by the shard's lock.
	retired bool // lookups find another node until nobody has this one open
	held    bool // an overlay has opened it
	record  ledger.Slot
	version
	lookups uint64          // references that the kernel holds
	checked packtime.Moment // when the master was asked about this version last
	opening *opening
	older   *node // that the kernel has of the same path
}

// location is the path of a node, and the shard of that path.
type location struct {
	path  string
	shard *tableShard
}

// path returns the node's path in the namespace; of a removed node, its last one.
func (n *node) path() string {
	if at := n.renamed.Load(); at != nil {
		return at.path
	}
	return n.firstPath
}

// version is what a node shows of a file.
type version struct {
	fileID block.FileID // zero for directories
	size   int64        // bytes
	mtime  packtime.Stamp
	ino    uint64 // inode number, unless State.Numbers has another
	fileattr.Traits
}

// shown is what the kernel is told of a node.
type shown struct {
	version
	// shared says that the node is open at a version before, too. Then the kernel
	// is to ask at each read, so that those who have that one learn of it.
	shared bool
	// draft knows better than the version; nil unless the file is being written.
	draft *draft
}

func versionOf(e *client.Entry) version {
	return version{fileID: e.FileID, size: e.Size, mtime: packtime.StampOf(e.MTime), ino: fileattr.DerivedNumber(e), Traits: fileattr.TraitsOf(e)}
}

// is reports whether the node shows what e describes. The shard's lock is held.
func (n *node) is(e *client.Entry) bool {
	return n.dir == e.Dir && n.link == e.IsLink() && n.fileID == e.FileID
}

// idle reports whether nobody has the node open at its version. The shard's
// lock is held.
func (n *node) idle() bool { return n.opening == nil || n.opening.count == 0 }

// shows returns what the kernel is told. The shard's lock is held.
func (n *node) shows() shown {
	return shown{version: n.version, shared: n.opening != nil && n.opening.lost > 0, draft: n.draft()}
}

// draft returns that of a writing node, and else nil. The shard's lock is held.
func (n *node) draft() *draft {
	if n.opening == nil {
		return nil
	}
	return n.opening.draft
}

// become has the node show another version of its file. The shard's lock is
// held.
func (n *node) become(e *client.Entry, checked packtime.Moment) {
	n.version, n.checked = versionOf(e), checked
	n.superseded.Store(false)
	n.tried.Store(false)
	n.moves.Add(1)
}

// mayHaveOtherPages reports, at an open with the ticket t, whether the pages
// that the kernel has of the node may be other than the version's. Then it is
// to drop them: while the version may still change under its tag, and once
// when it is settled.
func (n *node) mayHaveOtherPages(t *block.Ticket) bool {
	if t != nil && t.Unsettled {
		n.unsettled.Store(true)
		return true
	}
	return n.unsettled.Swap(false)
}

func newNode(id uint64, e *client.Entry, checked packtime.Moment) *node {
	n := &node{id: id, firstPath: e.Path, dir: e.Dir, link: e.IsLink(), version: versionOf(e), checked: checked}
	if id == kernel.RootID {
		n.ino = kernel.RootID
	}
	return n
}

const (
	tableShardBits = 6
	tableShards    = 1 << tableShardBits
)

// table binds node IDs to nodes for as long as the kernel refers to them. It
// is bounded by the kernel's own cache of entries, which forgets under memory
// pressure. The low bits of an ID are the shard of its first path.
type table struct {
	epoch       packtime.Epoch
	root        *node
	fixed       bool // nobody knows who has a node open: it keeps the version that was read
	count       atomic.Int64
	ledger      *ledger.Ledger
	lastOpening atomic.Uint64
	shards      [tableShards]tableShard
}

type tableShard struct {
	mu     sync.Mutex
	last   uint64           // given out last, without the low bits; IDs are never used again
	byPath map[string]*node // the newest of each path, with the older ones behind it

	// A renamed node stays here, while the shard of its new path guards it.
	idMu sync.Mutex // taken after any mu
	byID map[uint64]*node
	_    [24]byte
}

func newTable(root *client.Entry) *table {
	t := &table{epoch: packtime.NewEpoch(), root: newNode(kernel.RootID, root, 0)}
	for i := range t.shards {
		t.shards[i].byID, t.shards[i].byPath = make(map[uint64]*node), make(map[string]*node)
	}
	_, s := t.shard(root.Path)
	s.byPath[root.Path] = t.root
	t.count.Store(1)
	return t
}

func (t *table) shard(path string) (index uint64, s *tableShard) {
	index = xxhash.Sum64String(path) % tableShards
	return index, &t.shards[index]
}

// shardOf returns the shard that guards a node.
func (t *table) shardOf(n *node) *tableShard {
	if at := n.renamed.Load(); at != nil {
		return at.shard
	}
	return &t.shards[n.id%tableShards]
}

// lock locks the shard that guards a node, and returns it.
func (t *table) lock(n *node) *tableShard {
	for {
		s := t.shardOf(n)
		s.mu.Lock()
		if s == t.shardOf(n) {
			return s
		}
		s.mu.Unlock()
	}
}

// get returns the node of an ID; nil if the kernel was never given it, or
// gave it back.
func (t *table) get(id uint64) *node {
	if id == kernel.RootID {
		return t.root
	}
	s := &t.shards[id%tableShards]
	s.idMu.Lock()
	defer s.idMu.Unlock()
	return s.byID[id]
}

// refer returns the node that a name is to stand for, whose version is what e
// describes, and counts a reference of the kernel to it. asked is when the
// master was asked; if the table has a newer answer, the node of that is
// returned. others says that the kernel has more nodes of the path.
func (t *table) refer(e *client.Entry, asked time.Time) (n *node, v shown, others bool) {
	index, s := t.shard(e.Path)
	s.mu.Lock()
	defer s.mu.Unlock()
	checked := t.epoch.Moment(asked)
	n = s.find(e, checked, t.fixed)
	if n == nil {
		n = t.add(index, e, checked)
	}
	if n.id != kernel.RootID {
		n.lookups++
	}
	t.record(n)
	return n, n.shows(), s.byPath[e.Path] != n || n.older != nil
}

// add makes a node in the shard of e's path, whose lock the caller holds.
func (t *table) add(index uint64, e *client.Entry, checked packtime.Moment) *node {
	s := &t.shards[index]
	s.last++
	n := newNode(s.last<<tableShardBits|index, e, checked)
	s.link(n)
	t.count.Add(1)
	s.idMu.Lock()
	defer s.idMu.Unlock()
	s.byID[n.id] = n
	return n
}

// find returns the node that lookups are to find for e; nil if there is none.
// What shows another version is superseded from then on, unless nobody has it
// open: then it shows this one. The caller holds the lock.
func (s *tableShard) find(e *client.Entry, checked packtime.Moment, fixed bool) *node {
	first := s.byPath[e.Path]
	if first == nil || first.id == kernel.RootID { // the mount outlives what its root was
		return first
	}
	var newer, same *node
	for n := first; n != nil; n = n.older {
		switch {
		case n.draft() != nil:
			return n
		case n.retired:
		case n.checked > checked && (newer == nil || n.checked > newer.checked):
			newer = n
		case n.is(e) && same == nil:
			same = n
		}
	}
	if newer != nil {
		return newer
	}
	for n := first; n != nil; n = n.older {
		if same == nil && n.mayBecome(e, fixed) {
			n.become(e, checked)
			same = n
		}
		n.superseded.Store(!n.is(e))
	}
	if same != nil {
		same.checked, same.mtime, same.Traits = checked, packtime.StampOf(e.MTime), fileattr.TraitsOf(e)
	}
	return same
}

// mayBecome reports whether the node can show what e describes. The shard's
// lock is held.
func (n *node) mayBecome(e *client.Entry, fixed bool) bool {
	return !n.dir && !e.Dir && n.link == e.IsLink() && n.idle() && (!fixed || !n.tried.Load())
}

// state returns what a node shows, and whether nobody has it open.
func (t *table) state(n *node) (v shown, idle bool) {
	s := t.lock(n)
	defer s.mu.Unlock()
	return n.shows(), n.idle()
}

// stays reports whether a node shows its version until the kernel is told otherwise: while
// somebody has it open, for the last to close it tells the kernel; or for good, since it was
// read and nobody knows who has it open.
func (t *table) stays(n *node) bool {
	s := t.lock(n)
	defer s.mu.Unlock()
	switch {
	case t.fixed:
		return !n.dir && n.tried.Load()
	case n.idle() || n.opening.lost > 0:
		return false
	}
	n.opening.lasting = true
	return true
}

// turn has a node show what e describes, and reports whether it does. It does
// not if somebody has it open at another version, or if there is a newer answer.
func (t *table) turn(n *node, e *client.Entry, asked time.Time) bool {
	s := t.lock(n)
	defer s.mu.Unlock()
	return t.turnLocked(n, e, asked)
}

// turnInRead is turn for a READ that waits. The kernel has made room for its bytes by the
// size that it knows, and would show zeros behind the end of a shorter version. So the
// node does not turn to one, which shorter tells: the kernel is to ask for the size first.
func (t *table) turnInRead(n *node, e *client.Entry, asked time.Time) (ok, shorter bool) {
	s := t.lock(n)
	defer s.mu.Unlock()
	if !n.is(e) && e.Size < n.size && n.mayBecome(e, t.fixed) {
		return false, true
	}
	return t.turnLocked(n, e, asked), false
}

// turnLocked is turn for a caller that holds the lock of the node's shard.
func (t *table) turnLocked(n *node, e *client.Entry, asked time.Time) bool {
	defer func(old version) {
		if n.version != old {
			t.record(n)
		}
	}(n.version)
	switch {
	case n.is(e):
		if n.checked <= t.epoch.Moment(asked) {
			n.mtime, n.Traits = packtime.StampOf(e.MTime), fileattr.TraitsOf(e) // they may change within a version
			if n.dir {
				n.checked = t.epoch.Moment(asked) // or an older listing would bring back its time
			}
		}
		return true
	case n.checked > t.epoch.Moment(asked):
		return false
	case !n.mayBecome(e, t.fixed):
		n.superseded.Store(true)
		return false
	default:
		n.become(e, t.epoch.Moment(asked))
		return true
	}
}

// stillIs reports whether a node shows what the master said.
func (t *table) stillIs(n *node, e *client.Entry) bool {
	s := t.lock(n)
	defer s.mu.Unlock()
	if !n.is(e) {
		n.superseded.Store(true)
	}
	return n.is(e)
}

// retire has lookups find another node of the path than n, as long as n is open.
// It reports false if they do already.
func (t *table) retire(n *node) bool {
	s := t.lock(n)
	defer s.mu.Unlock()
	if n.retired || n.idle() {
		return false
	}
	n.retired = true
	return true
}

// parentOf returns the directory of a node, if the kernel refers to it, and
// the node's name there.
func (t *table) parentOf(n *node) (id uint64, name string, ok bool) {
	dir := path.Dir(n.path())
	_, s := t.shard(dir)
	s.mu.Lock()
	defer s.mu.Unlock()
	parent := s.byPath[dir]
	if parent == nil {
		return 0, "", false
	}
	return parent.id, path.Base(n.path()), true
}

// forget takes back references that the kernel gave up.
func (t *table) forget(id, count uint64) {
	n := t.get(id)
	if n == nil || id == kernel.RootID {
		return
	}
	s := t.lock(n)
	defer s.mu.Unlock()
	if n.lookups == 0 { // forgotten meanwhile
		return
	}
	n.lookups -= min(count, n.lookups)
	if t.record(n); n.lookups > 0 {
		return
	}
	t.count.Add(-1)
	s.unlink(n)
	home := &t.shards[id%tableShards]
	home.idMu.Lock()
	defer home.idMu.Unlock()
	delete(home.byID, id)
}

// link makes a node the newest of its path. The caller holds the lock.
func (s *tableShard) link(n *node) {
	n.older, s.byPath[n.path()] = s.byPath[n.path()], n
}

// unlink takes a node out of those of its path. The caller holds the lock.
func (s *tableShard) unlink(n *node) {
	first := s.byPath[n.path()]
	switch {
	case first != n:
		for ; first != nil; first = first.older {
			if first.older == n {
				first.older = n.older
			}
		}
	case n.older != nil:
		s.byPath[n.path()] = n.older
	default:
		delete(s.byPath, n.path())
	}
}

// len returns the number of nodes that the kernel refers to.
func (t *table) len() int { return int(t.count.Load()) }

// checkedAt returns when the answer was asked for by which the kernel last got a node.
func (t *table) checkedAt(n *node) time.Time {
	s := t.lock(n)
	defer s.mu.Unlock()
	return t.epoch.Time(n.checked)
}

// nodesAt returns the nodes that the kernel has of a path.
func (t *table) nodesAt(p string) (all []*node) {
	_, s := t.shard(p)
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := s.byPath[p]; n != nil; n = n.older {
		all = append(all, n)
	}
	return all
}

// hasDir reports whether the kernel has a directory at a path.
func (t *table) hasDir(p string) bool {
	return slices.ContainsFunc(t.nodesAt(p), func(n *node) bool { return n.dir })
}

// nodes returns those of the shard.
func (s *tableShard) nodes() []*node {
	s.idMu.Lock()
	defer s.idMu.Unlock()
	all := make([]*node, 0, len(s.byID))
	for _, n := range s.byID {
		all = append(all, n)
	}
	return all
}

package treefs

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/shared"
	"millrace/internal/errs"
)

const (
	// cacheTimeout is for how long the kernel caches the names and attributes of a tree.
	cacheTimeout = time.Second
	// spaceTimeout bounds a statfs(2), which also tells a mount that lives from one that is dead, and
	// firstSpaceTimeout one that has no earlier answer to show.
	spaceTimeout      = 500 * time.Millisecond
	firstSpaceTimeout = 8 * time.Second
	maxCommitted      = 8192
	maxFoundDirs      = 1024
)

// FS answers the requests about tree nodes, and implements dispatch.Trees. It gets only those whose
// node it Has.
//
// Changes are made with the context of the mount, not of the request: the nodes must learn their
// outcome, even if the program is killed.
type FS struct {
	*shared.State
	// DropFileName has the kernel forget a name in a directory that is a path node. It is set before
	// the first request.
	DropFileName func(p string)
	// BeforeEdit is called, without any lock, before a file of write-back is opened for writing. It is set likewise.
	BeforeEdit func(p string)

	Leader   *client.Trees
	nodes    *table
	moves    moves
	answers  cachedAnswers
	expiring sync.Mutex
	// committed has the last commits by their inodes, for the opens that they have overtaken.
	committed *lru.Cache[uint64, *client.Entry]
	// foundDirs has the directories of the last lookups by their paths, for the renames that replace them.
	foundDirs *lru.Cache[string, *node]
	wake      chan struct{} // has the commits by time looked after
	// changed is when a change by this mount was last done.
	changed atomic.Pointer[time.Time]
	spaces  sync.Map // the last client.Space, by mount ID
	// borrowed counts the open files whose requests come by path nodes; see OpenBorrowed.
	borrowed atomic.Int64

	// writing is the life of the writers, which outlasts that of the mount by a moment.
	writing     context.Context //nolint:containedctx // as kernel.Requests.Life
	stopWriting context.CancelFunc
}

// New returns the tree nodes of a mount.
func New(s *shared.State, trees *client.Trees, root *client.Entry) *FS {
	t := &FS{State: s, Leader: trees, nodes: newTable(root, s.Ledger), wake: make(chan struct{}, 1)}
	t.writing, t.stopWriting = context.WithCancel(context.WithoutCancel(s.Req.Life))
	t.changed.Store(new(time.Time))
	trees.UseLeases()
	if t.nodes.root != nil {
		t.showPermissions(t.nodes.root, root)
	}
	t.committed, _ = lru.New[uint64, *client.Entry](maxCommitted) // fails for a size below one only
	t.foundDirs, _ = lru.New[string, *node](maxFoundDirs)         // likewise
	return t
}

// Start begins the work in the background, which ends with the mount.
func (t *FS) Start() {
	t.Req.Background(t.run)
	t.Req.Background(t.cutOff)
	t.Req.Background(t.answers.run)
	t.Req.Background(t.keepFresh)
}

// Has reports whether a node is a tree node.
func (t *FS) Has(id uint64) bool { return t.nodes.get(id) != nil }

// PathOf implements dispatch.Nodes.
func (t *FS) PathOf(id uint64) string {
	if n := t.nodes.get(id); n != nil { // a FORGET may overtake a request by handle
		return n.path()
	}
	return "?"
}

// status translates the error of a call about a node.
func (t *FS) status(op string, n *node, err error) gofuse.Status {
	if err == nil {
		return gofuse.OK
	}
	if errs.KindOf(err) == errs.Stale {
		if !n.back {
			t.Entries.Drop(n.path()) // the root of a tree is cached by its path, which may be bound anew
		}
		return kernel.Retry // it was removed by another host
	}
	status := t.Faults.Status(op, n.path(), err)
	if errors.Is(err, syscall.ETXTBSY) {
		return gofuse.Status(syscall.ETXTBSY)
	}
	return status
}

// Lookup implements dispatch.Nodes.
func (t *FS) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	if len(name) > kernel.MaxNewName {
		return gofuse.Status(syscall.ENAMETOOLONG)
	}
	ctx, came := t.Req.Context(cancel, in.Pid), time.Now()
	defer ctx.End()
	sent, _ := t.Retries.Expects(in.Pid, name)
	e, dirPath, err := t.Leader.Lookup(ctx, dir.child(name))
	if err != nil {
		return t.status("lookup", dir, err)
	}
	switch misnamed := t.mayBeMisnamed(dir, dirPath, came) && !t.Retries.CameBack(in.Pid, dir.id); {
	case e == nil && misnamed && t.mayExist(ctx, dir, name) && t.Retries.ExpectOnce(in.Pid, dir.id, name):
		return kernel.Retry
	case e == nil:
		t.Retries.Missed(in.Pid, name)
		return gofuse.ENOENT // which the kernel does not cache
	case misnamed:
		t.replyMisnamed(out, e, dir, name)
		t.Retries.Arrived(in.Pid, name, out.NodeId) // this is no retry, so what an earlier one has left is void
	default:
		if n := t.reply(out, e); sent {
			t.Retries.Found(in.Pid, name, n.id)
		}
	}
	return gofuse.OK
}

// reply answers with the node for an entry. The names of links are not cached: an OPEN could not
// tell which of them led to it.
func (t *FS) reply(out *gofuse.EntryOut, e *client.Entry) *node {
	named := t.answers.validity(e)
	if e.IsLink() || !e.Dir && e.Inode().Links > 1 {
		named = 0
	}
	return t.replyAt(out, e, e.Path, named)
}

// replyAt is reply for a node that the kernel has at a path, whose last name it may cache for a time.
func (t *FS) replyAt(out *gofuse.EntryOut, e *client.Entry, p string, named time.Duration) *node {
	t.noteEdit(t.nodes.of(e.Inode().Number), e)
	n := t.nodes.refer(e, p, named)
	if e.Dir {
		t.foundDirs.Add(e.Path, n)
	}
	out.NodeId, out.Generation = n.id, 1
	out.SetEntryTimeout(named)
	out.SetAttrTimeout(t.answers.give(n, e))
	t.fillAttr(&out.Attr, n, e)
	return n
}

// Forget implements dispatch.Nodes.
func (t *FS) Forget(id, count uint64) { t.nodes.forget(t.nodes.get(id), count) }

// Readlink implements dispatch.Nodes.
func (t *FS) Readlink(_ <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	n := t.nodes.get(in.NodeId)
	if t.checkName(in.Pid, n, n.path()) != nil {
		return nil, kernel.Retry
	}
	if e := n.known(); e != nil && e.IsLink() {
		return t.Links.Read(in.Pid, e.Attr), gofuse.OK
	}
	return nil, gofuse.EINVAL
}

// ShowSpace shows the under-store's use, and what its quota and the workers' disks leave. If the
// leader is slow, it shows the last answer. Without one it fails.
func (t *FS) ShowSpace(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n.back {
		return gofuse.OK
	}
	timeout := firstSpaceTimeout
	last, known := t.spaces.Load(n.mount)
	if known {
		timeout = spaceTimeout
	}
	request := t.Req.Context(cancel, in.Pid)
	defer request.End()
	ctx, end := context.WithTimeout(request, timeout)
	defer end()
	s, err := t.Leader.Space(ctx, n.mount)
	switch {
	case err == nil:
		t.spaces.Store(n.mount, s)
	case known:
		s, _ = last.(client.Space)
	default:
		return t.status("statfs", n, err)
	}
	unit := int64(out.Frsize)
	out.Bfree, out.Bavail = uint64(s.FreeBytes/unit), uint64(s.FreeBytes/unit)
	out.Blocks = uint64(max((s.UsedBytes+s.FreeBytes+unit-1)/unit, 1))
	out.Files, out.Ffree = uint64(s.UsedInodes+s.FreeInodes), uint64(s.FreeInodes)
	return gofuse.OK
}

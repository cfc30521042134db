package treefs

import (
	"context"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
	"millrace/internal/ledger"
	"millrace/internal/wait"
)

// openInode is a node of a tree while it is open. The node's io guards it.
type openInode struct {
	count   int
	record  ledger.Slot
	readers map[*openFile]time.Time // of a live node, with the times of their opens; changed with its lock held too
	backing openfile.Backing        // of a pinned node

	file  openfile.File // of a live node, at its version
	draft *draft        // nil unless somebody has it open for writing
}

// Open goes by the leader's present answer, so that it sees all that was closed before on any host.
func (t *FS) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	ctx := t.Req.Context(cancel, in.Pid)
	defer ctx.End()
	o, why, status := t.open(ctx, n, &in.Caller, in.Flags)
	if status == gofuse.OK {
		t.handOver(o, why, out)
	}
	return status
}

// OpenToWrite implements dispatch.Changer.
func (t *FS) OpenToWrite(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	return t.Open(cancel, in, out)
}

// open opens a node at its newest version. If the node cannot show that, or has lost its name, the
// thread is sent back to look the path up again. One that comes back takes what it finds.
func (t *FS) open(ctx context.Context, n *node, by *gofuse.Caller, flags uint32) (*openFile, openfile.Reason, gofuse.Status) {
	back, came := t.Retries.Arrived(by.Pid, n.path(), n.id), time.Now()
	stat := t.Leader.Stat
	if n.back && kernel.Writes(flags) && !back { // else its version was checked when the thread was sent back
		stat = t.Leader.StatToWrite
	}
	e, err := stat(ctx, n.inode)
	if err == nil && !back && t.hasLostName(n, e, came) {
		err = errs.Stale
	}
	if err == nil && kernel.Writes(flags) && flags&syscall.O_TRUNC == 0 {
		e, err = t.awaitTruncation(ctx, e)
	}
	if err == nil && n.back && kernel.Writes(flags) {
		t.BeforeEdit(e.Path)
	}
	var o *openFile
	var why openfile.Reason
	if err == nil {
		o, why, err = t.enter(ctx, n, e, by, flags, back)
	}
	if err == nil && !back && t.needsLookup(n, by.Pid, flags) {
		o.Release()
		o, err = nil, errs.Stale
	}
	if errs.KindOf(err) == errs.Stale {
		t.Retries.Expect(by.Pid, n.path(), kernel.Writes(flags))
	}
	return o, why, t.status("open", n, err)
}

// hasLostName is wasMovedOrRemoved for a file, which under write-back may have left the tree for its object.
func (t *FS) hasLostName(n *node, e *client.Entry, came time.Time) bool {
	return t.wasMovedOrRemoved(n, e, came) || n.back && e.Inode().Links == 0
}

// enter counts an open of a node, whose newest version e has. It is errs.Stale if lookups have to
// find another node for that, unless the caller insists.
func (t *FS) enter(ctx context.Context, n *node, e *client.Entry, by *gofuse.Caller, flags uint32, insist bool) (*openFile, openfile.Reason, error) {
	o := &openFile{fs: t, node: n, path: t.nameOf(n, e)}
	o.Ops, o.Writes, o.Flushes = o, kernel.Writes(flags), e.Inode().RangeLocked || e.Inode().Flocked
	if o.Writes && !e.Writable {
		return nil, "", errs.ReadOnly
	}
	var fence uint64
	var err error
	if flags&syscall.O_TRUNC != 0 { // no other open changes the file
		if fence, err = t.fence(by.Pid); err != nil {
			return nil, "", err
		}
		defer t.dropMirrors(n)
	}
	if err := n.lockToOpen(ctx, e, o.Writes); err != nil {
		return nil, "", err
	}
	defer n.io.Unlock()
	t.dropLingering(n, flags)
	e = t.orOwn(e)
	if !t.fits(n, e, flags) && !insist {
		t.nodes.retire(n)
		return nil, "", errs.Stale
	}
	if n.open == nil && n.begin(e, o.Writes) {
		n.oldPages.Store(true)
	}
	o.DropPages = n.oldPages.Load()
	o.Size = n.version.Size
	n.open.count++
	why := openfile.Following
	switch {
	case n.live, o.Writes && !n.isOlder(e):
		err = t.enterLive(o, by, flags, fence) //nolint:contextcheck // the writer outlasts the request
	case o.Writes: // it is opened by a descriptor in /proc
		err = errs.E(errs.Busy, "", "", nil).WithHint("open it by its name to write it")
	default:
		why, err = t.enterPinned(ctx, o)
	}
	if err != nil {
		t.leaveLocked(o)
		t.Files.CloseFile(&o.Handle)
		return nil, "", err
	}
	o.backing = n.open.backing
	if n.hasOldSize() {
		t.dropAttr(n)
	}
	return o, why, nil
}

// errPassedThrough refuses a writer, since the kernel cannot take passthrough back from readers.
var errPassedThrough error = errs.Errorf(errs.Busy, "programs in this mount read the file by passthrough, since it had no write bits, and would miss the change: %w",
	syscall.ETXTBSY).WithHint("wait until they have closed it, or rename a new file over it")

// lockToOpen takes io when no reader keeps the node from the version of e, or from being written. The RELEASE of
// a reader may still be on its way after its close.
func (n *node) lockToOpen(ctx context.Context, e *client.Entry, toWrite bool) error {
	began := time.Now()
	for n.io.Lock(); n.isHeldBack(e) || toWrite && n.passed && !n.isOlder(e); n.io.Lock() {
		if n.passed && time.Since(began) > releaseTimeout {
			n.io.Unlock()
			return errPassedThrough
		}
		n.io.Unlock()
		if err := wait.For(ctx, gracePause); err != nil {
			return err
		}
	}
	return nil
}

// setReading enters whether a descriptor is among the readers. io is held.
func (n *node) setReading(o *openFile, reading bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if delete(n.open.readers, o); reading {
		n.open.readers[o] = time.Now()
	}
}

// orOwn returns e, or what this mount has committed or closed since that was asked for.
func (t *FS) orOwn(e *client.Entry) *client.Entry {
	own, ok := t.committed.Peek(e.Inode().Number)
	if ok && own.Asked.After(e.Asked) && (own.Inode().Version > e.Inode().Version || own.Tag == e.Tag && e.Inode().Unclosed) {
		return own
	}
	return e
}

// fits brings a node to the version of e, and reports whether it can be opened so. One that lookups do not
// find any more cannot: two nodes would have two drafts. io is held.
func (t *FS) fits(n *node, e *client.Entry, flags uint32) bool {
	switch {
	case n.open == nil:
	case n.isBehind(e):
		t.noteEdit(n, e)
		return false
	case flags&syscall.O_TRUNC != 0 && n.isOlder(e) && t.nodes.of(n.inode) == n: // what is unsaved is cut off too
		return t.advance(n, e) == nil
	case t.catchUp(n, e, "open") != gofuse.OK && (n.unsaved == nil || n.open.draft.Err() != nil):
		return false
	}
	return t.nodes.of(n.inode) == n
}

// begin opens a node that nobody has open, and reports whether the kernel's pages may be of another
// version. io is held.
func (n *node) begin(e *client.Entry, toWrite bool) (otherPages bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open, n.version, n.latest = &openInode{readers: map[*openFile]time.Time{}}, e, e
	n.live = toWrite || !isWrittenOnce(e)
	n.passed, n.reported = !n.live && isImmutable(e), false
	otherPages, n.paged = n.paged != e.Inode().Version, e.Inode().Version
	return otherPages
}

func (t *FS) enterPinned(ctx context.Context, o *openFile) (why openfile.Reason, err error) {
	n, pass := o.node, &t.Files.Passthrough
	defer func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.passed = n.open.backing.IsSet()
	}()
	if o.File, err = t.OpenEntry(ctx, n.version); err != nil {
		return "", err
	}
	switch off := pass.Off(); {
	case n.open.backing.IsSet():
		return openfile.PassedOn, nil
	case off != "":
		return off, nil
	case n.open.count > 1:
		return openfile.OpenBefore, nil
	case !n.passed:
		return openfile.Following, nil
	}
	d, why := pass.Descriptor(ctx, n.version, o.File, true)
	if d == nil {
		t.Files.NotLocal(&o.Handle)
	} else if n.open.backing = pass.Register(d, &why); !n.open.backing.IsSet() {
		_ = d.Close() // nothing was written
	}
	return why, nil
}

func (t *FS) handOver(o *openFile, why openfile.Reason, out *gofuse.OpenOut) {
	if t.awaitDropped(o.node); o.Writes {
		t.Files.HandOverWriter(&o.Handle, out)
	} else {
		t.Files.HandOverReader(&o.Handle, o.backing, why, out)
	}
}

// leave takes an open back. The last writer's commits what is left.
func (t *FS) leave(o *openFile) {
	o.node.io.Lock()
	defer o.node.io.Unlock()
	if t.leaveLocked(o); o.borrowed {
		t.borrowed.Add(-1)
		t.nodes.forget(o.node, 1)
	}
}

func (t *FS) leaveLocked(o *openFile) {
	o.node.setReading(o, false)
	t.closeNode(o.node, o.Writes)
}

// closeNode takes an open back, unless its draft lingers. io is held.
func (t *FS) closeNode(n *node, writes bool) {
	open := n.open
	if writes && open.draft != nil && !t.leaveDraft(n) {
		t.linger(n)
		return
	}
	if open.count--; open.count > 0 {
		return
	}
	t.Ledger.Erase(&open.record)
	t.Files.Passthrough.Release(open.backing)
	if open.file != nil {
		_ = open.file.Close() // it was only read
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paged != n.version.Inode().Version {
		n.paged = 0
	}
	n.open, n.version, n.latest, n.live, n.passed = nil, nil, nil, false, false
}

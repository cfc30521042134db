package fuse

import (
	"context"
	"io"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// A file that is shorter than tailingSize and was changed within tailingAge may be a log that is
// still written, so its readers follow appends. So do those of files that are changed under locks, which
// move them to the newest version. But HDF5 takes flock(2) on all that it writes, so that kind counts
// for short files alone.
const (
	tailingSize = 64 << 20
	tailingAge  = time.Minute
)

// openInode is a node of a tree while it is open. The node's io guards it.
type openInode struct {
	opening // its count; of a pinned node, also its backing file

	file  File       // of a live node, at its version
	draft *treeDraft // nil unless somebody has it open for writing
}

// Open asks the leader, so that it sees all that was closed before on any host.
func (t *treeFS) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := t.nodes.get(in.NodeId)
	if n == nil {
		return t.fileSystem.Open(cancel, in, out)
	}
	ctx := t.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	o, why, status := t.open(ctx, n, &in.Caller, in.Flags)
	if status == gofuse.OK {
		t.handOver(o, why, out)
	}
	return status
}

func writes(flags uint32) bool {
	return flags&syscall.O_ACCMODE != syscall.O_RDONLY || flags&syscall.O_TRUNC != 0
}

// open opens a node at its newest version. If the node cannot show that, or has lost its name, the
// thread is sent back to look the path up again. One that comes back takes what it finds.
func (t *treeFS) open(ctx context.Context, n *treeNode, by *gofuse.Caller, flags uint32) (*openFile, reason, gofuse.Status) {
	back := t.sent.arrived(by.Pid, n.path(), n.id)
	stat := t.trees.Stat
	if n.back && writes(flags) && !back { // else its version was checked when the thread was sent back
		stat = t.trees.StatToWrite
	}
	e, err := stat(ctx, n.inode)
	if err == nil && !back && (t.wasMovedOrRemoved(n, e) || n.back && e.Inode().Links == 0) { // it may have left the tree for its object
		err = errs.Stale
	}
	var o *openFile
	var why reason
	if err == nil {
		o, why, err = t.enter(ctx, n, e, by, flags, back)
	}
	if errs.KindOf(err) == errs.Stale {
		t.sent.add(by.Pid, n.path(), writes(flags))
	}
	return o, why, t.status("open", n, err)
}

func (t *treeFS) Create(cancel <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	if dir == nil {
		return t.fileSystem.Create(cancel, in, name, out)
	}
	create := func(bool) (*client.Entry, gofuse.Status) {
		e, err := t.make(dir, name, &in.Caller, newMode{typeFile | in.Mode, in.Umask}, client.NewInode{})
		return e, t.status("create", dir, err)
	}
	return t.create(in, name, out, create, func() (*client.Entry, error) {
		e, _, err := t.trees.Lookup(t.fs.req.life, dir.child(name))
		return e, err
	})
}

// create opens the file that makeFile makes, which is told whether it will be written, or else the one
// that find returns.
func (t *treeFS) create(in *gofuse.CreateIn, name string, out *gofuse.CreateOut,
	makeFile func(open bool) (*client.Entry, gofuse.Status), find func() (*client.Entry, error),
) gofuse.Status {
	back, flags := t.sent.arrived(in.Pid, name, 0), in.Flags&^syscall.O_TRUNC
	if err := t.trees.CheckWriterLimit(forUser(t.writing, in.Uid)); err != nil && writes(flags) { // or an empty file would be left
		return t.fs.faults.status("create", join(t.pathOf(in.NodeId), name), err)
	}
	e, status := makeFile(writes(flags))
	made := status == gofuse.OK
	if status == gofuse.Status(syscall.EEXIST) && in.Flags&syscall.O_EXCL == 0 { // another host was faster
		if !back {
			t.sent.add(in.Pid, name, writes(in.Flags))
			return again // so that the kernel checks its mode
		}
		var err error
		e, err = t.openable(find, in.Owner)
		flags, status = in.Flags, t.fs.faults.status("create", join(t.pathOf(in.NodeId), name), err)
	}
	if status != gofuse.OK {
		return status
	}
	n := t.stand(&out.EntryOut, e, writes(flags))
	o, why, err := t.enter(t.fs.req.life, n, e, &in.Caller, flags, true)
	if err != nil {
		t.nodes.forget(n, 1)
		return t.status("create", n, err)
	}
	if made && n.back && o.writes {
		n.io.Lock()
		n.open.draft.unfinished = true
		n.io.Unlock()
	}
	t.fillAttr(&out.Attr, n, e)
	t.handOver(o, why, &out.OpenOut)
	return gofuse.OK
}

// openable returns the file that find does if a user may read and write it, whatever other groups the
// user has.
func (t *treeFS) openable(find func() (*client.Entry, error), user gofuse.Owner) (*client.Entry, error) {
	e, err := find()
	if err != nil || e == nil || e.Inode().Type != typeFile {
		return nil, errs.E(errs.Busy, "", "", err).WithHint("others keep making and removing it")
	}
	p, owner := t.fs.look.permissions(false, traitsOf(e)), t.fs.look.owner(e.Attr)
	file := &client.Attr{Mode: p.Mode, ACL: p.ACL, UID: owner.Uid, GID: owner.Gid}
	if user.Uid != 0 && !access.NewAccount(user.Uid, func() []uint32 { return []uint32{user.Gid} }).Permits(file, access.MayRead|access.MayWrite) {
		return nil, errs.Permission
	}
	return e, nil
}

// enter counts an open of a node, whose newest version e has. It is errs.Stale if lookups have to
// find another node for that, unless the caller insists.
func (t *treeFS) enter(ctx context.Context, n *treeNode, e *client.Entry, by *gofuse.Caller, flags uint32, insist bool) (*openFile, reason, error) {
	o := &openFile{node: n.label(), tree: n, opener: by.Pid, writes: writes(flags), flushes: e.Inode().RangeLocked || e.Inode().Flocked}
	if o.writes && !e.Writable {
		return nil, "", errs.ReadOnly
	}
	var fence uint64
	var err error
	if flags&syscall.O_TRUNC != 0 { // no other open changes the file
		if fence, err = t.fence(by.Pid); err != nil {
			return nil, "", err
		}
	}
	n.io.Lock()
	defer n.io.Unlock()
	if own, ok := t.committed.Peek(n.inode); ok && own.Asked.After(e.Asked) && own.Inode().Version > e.Inode().Version {
		e = own
	}
	if !t.fits(n, e, o.writes) && !insist {
		t.nodes.retire(n)
		return nil, "", errs.Stale
	}
	if n.open == nil && n.begin(e, o.writes) {
		n.oldPages.Store(true)
	}
	o.dropPages = n.oldPages.Load()
	o.opening, o.size = &n.open.opening, n.version.Size
	n.open.count++
	why := following
	switch {
	case n.live:
		err = t.enterLive(o, by, flags, fence) //nolint:contextcheck // the writer outlasts the request
	case o.writes: // it is opened by a descriptor in /proc
		err = errs.E(errs.Busy, "", "", nil).WithHint("open it by its name to write it")
	default:
		why, err = t.enterPinned(ctx, o)
	}
	if err != nil {
		t.leaveLocked(o)
		t.fs.closeFile(o)
		return nil, "", err
	}
	if n.hasOldSize() {
		t.dropAttr(n)
	}
	return o, why, nil
}

// fits reports whether a node can be opened at the version of e. One that lookups do not find any
// more cannot: two nodes would have two drafts. io is held.
func (t *treeFS) fits(n *treeNode, e *client.Entry, toWrite bool) bool {
	return (n.open == nil || t.catchUp(n, e) && (n.live || !toWrite)) && t.nodes.of(n.inode) == n
}

// begin opens a node that nobody has open, and reports whether the kernel's pages may be of another
// version. io is held.
func (n *treeNode) begin(e *client.Entry, toWrite bool) (otherPages bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open, n.version, n.latest = &openInode{}, e, e
	n.live = toWrite || time.Now().Before(n.wanted) || isTailed(e)
	otherPages, n.paged = n.paged != e.Inode().Version, e.Inode().Version
	return otherPages
}

func isTailed(e *client.Entry) bool {
	return e.Inode().RangeLocked || e.Size < tailingSize && (e.Inode().Flocked || time.Since(e.MTime) < tailingAge)
}

// hasOldSize reports whether the kernel may have the size of another version. The caller then drops it.
func (n *treeNode) hasOldSize() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := n.retold || n.told != n.version.Inode().Version
	n.told, n.retold = n.version.Inode().Version, false
	return old
}

// dropAttr has the kernel ask for a node's attributes, and by them find its pages outdated.
func (t *treeFS) dropAttr(n *treeNode) { t.fs.pass.dropAttr(n.id) }

// dropPages is passthrough.dropPages for a caller that holds io, for which reads wait.
func (t *treeFS) dropPages(n *treeNode) {
	t.dropAttr(n)
	t.fs.req.workers.Go(func() { t.fs.pass.dropPages(n.id) })
}

// catchUp brings an open node to the version of e, and reports whether it could. io is held.
func (t *treeFS) catchUp(n *treeNode, e *client.Entry) bool {
	d := n.open.draft
	switch {
	case d != nil && d.Err() != nil:
		return false
	case e.Inode().Version <= n.version.Inode().Version, d != nil && e.Inode().Version <= d.Entry().Inode().Version:
		return true
	case n.unsaved != nil:
		return !d.rewrites && e.Inode().Continues(n.version.Inode()) && t.commitUnasked(n) == gofuse.OK
	}
	n.mu.Lock()
	follows := n.follows(e)
	n.mu.Unlock()
	return follows && t.advance(n, e) == nil
}

// refresh brings an open node to the version of e, whatever has changed in it. The caller has the
// kernel drop the old one's pages. io is held.
func (t *treeFS) refresh(n *treeNode, e *client.Entry, op string) gofuse.Status {
	var err error
	switch d := n.open.draft; {
	case d != nil && d.Err() != nil:
		err = d.Err()
	case e.Inode().Version <= n.version.Inode().Version:
	case !n.live:
		err = errOldVersion
	case n.unsaved != nil:
		return t.commit(n)
	default:
		err = t.advance(n, e)
	}
	return t.failed(op, n, err)
}

// advance moves a live node, which has nothing unsaved, to a version. io is held.
func (t *treeFS) advance(n *treeNode, e *client.Entry) error {
	file, err := t.fs.client.OpenEntry(t.writing, e)
	if err != nil {
		return err
	}
	if d := n.open.draft; d != nil && d.Entry() != e {
		if err := t.trees.ResetWriter(d.Writer, e); err != nil {
			_ = file.Close() // it was not read
			return err
		}
	}
	if n.open.file != nil {
		_ = n.open.file.Close() // it was only read
	}
	n.open.file = file
	n.mu.Lock()
	defer n.mu.Unlock()
	n.version, n.unsaved = e, nil
	n.learn(e)
	return nil
}

// followAppends has a live node show the appends of others that the kernel was told of. io is held.
func (t *treeFS) followAppends(n *treeNode) {
	if e := n.appended(); e != nil {
		t.catchUp(n, e)
	}
}

// appended returns the version that the node is to go on to; nil if there is none.
func (n *treeNode) appended() *client.Entry {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unsaved == nil && n.latest.Inode().Version > n.version.Inode().Version && n.follows(n.latest) {
		return n.latest
	}
	return nil
}

func (t *treeFS) enterPinned(ctx context.Context, o *openFile) (why reason, err error) {
	n, pass := o.tree, t.fs.pass
	if o.file, err = t.fs.client.OpenEntry(ctx, n.version); err != nil {
		return "", err
	}
	switch off := pass.off.Load(); {
	case n.open.backing != 0:
		return passedOn, nil
	case off != nil:
		return *off, nil
	case n.open.count > 1:
		return openBefore, nil
	}
	d, why := pass.descriptor(ctx, n.version, o.file, true)
	if d == nil {
		o.local.later(t.fs.table, time.Now())
	} else if n.open.backing = pass.register(d, &why); n.open.backing != 0 {
		n.open.held = d
	} else {
		_ = d.Close() // nothing was written
	}
	return why, nil
}

func (t *treeFS) handOver(o *openFile, why reason, out *gofuse.OpenOut) {
	if !o.writes {
		t.fs.handOver(o, why, out)
		return
	}
	o.flushes = true
	out.Fh, out.OpenFlags = t.fs.files.add(o), gofuse.FOPEN_DIRECT_IO // so that each write arrives whole, and says who made it
}

// leave takes an open back. The last writer's commits what is left.
func (t *treeFS) leave(o *openFile) {
	o.tree.io.Lock()
	defer o.tree.io.Unlock()
	if t.leaveLocked(o); o.borrowed {
		t.borrowed.Add(-1)
		t.nodes.forget(o.tree, 1)
	}
}

func (t *treeFS) leaveLocked(o *openFile) {
	n := o.tree
	open := n.open
	if open.count--; o.writes && open.draft != nil {
		t.leaveDraft(n)
	}
	if open.count > 0 {
		return
	}
	if open.backing != 0 {
		_ = t.fs.pass.kernel.UnregisterBackingFd(open.backing) // fails if the mount is gone
		_ = open.held.Close()                                  // nothing was written
	}
	if open.file != nil {
		_ = open.file.Close() // it was only read
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.paged != n.version.Inode().Version {
		n.paged = 0
	}
	n.open, n.version, n.latest, n.live = nil, nil, nil, false
}

// fileOf returns the open file of a handle in a tree; nil for others.
func (t *treeFS) fileOf(in *gofuse.InHeader, fh uint64) *openFile {
	if in.NodeId&treeBit == 0 && t.borrowed.Load() == 0 {
		return nil
	}
	if o, ok := t.fs.files.get(fh); ok && o.tree != nil {
		return o
	}
	return nil
}

func (t *treeFS) Release(cancel <-chan struct{}, in *gofuse.ReleaseIn) {
	o := t.fileOf(&in.InHeader, in.Fh)
	if o == nil {
		t.fileSystem.Release(cancel, in)
		return
	}
	t.fs.files.remove(in.Fh)
	t.fs.release(o)
}

func (t *treeFS) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	o := t.fileOf(&in.InHeader, in.Fh)
	if o == nil {
		return t.fileSystem.Read(cancel, in, buf)
	}
	n := o.tree
	if n.oldPages.Store(false); o.file != nil {
		return t.fs.read(cancel, in, buf, o)
	}
	if n.appended() != nil {
		n.io.Lock()
		t.followAppends(n)
		n.io.Unlock()
	}
	ctx := t.fs.req.context(cancel, in.Pid)
	defer ctx.end()
	n.io.RLock()
	defer n.io.RUnlock()
	var got int
	var err error
	if buf, d := buf[:min(int(in.Size), len(buf))], n.open.draft; d != nil && d.wrote { // its versions are not worth caching
		got, err = d.ReadAt(buf, int64(in.Offset))
	} else {
		got, err = n.open.file.ReadAtContext(ctx, buf, int64(in.Offset))
	}
	if err != nil && err != io.EOF { //nolint:errorlint // a wrapped one is a lost connection, not the file's end
		return nil, t.status("read", n, err)
	}
	t.fs.metrics.readBytes.Add(float64(got))
	return t.fs.replies.of(buf[:got]), gofuse.OK
}

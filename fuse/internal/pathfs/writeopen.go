package pathfs

import (
	"context"
	"slices"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
)

// releaseTimeout is how long a change waits for the RELEASE of a reader, who may have
// closed the file already, before it provides for that reader.
const releaseTimeout = 10 * time.Millisecond

// OpenToWrite implements dispatch.Changer.
func (w *Through) OpenToWrite(_ <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := w.table.get(in.NodeId)
	if n == nil || !w.revalidate(n) {
		return kernel.Retry
	}
	emptied := in.Flags&syscall.O_TRUNC != 0
	defer w.lockPath(pathlock.Change, target{node: n}).Unlock()
	d, status := w.hold(n, &in.Caller, emptied)
	if status != gofuse.OK {
		return status
	}
	var emptiedBy uint32
	if emptied {
		emptiedBy = in.Pid
	}
	w.handOverDraft(d, emptiedBy, out)
	return gofuse.OK
}

// handOverDraft answers with a descriptor, to which the caller's hold on d passes.
func (w *Through) handOverDraft(d *draft, emptiedBy uint32, out *gofuse.OpenOut) {
	if emptiedBy != 0 {
		d.emptiedBy = openfile.ProcessOf(emptiedBy)
	}
	w.table.openDraft(d)
	o := w.newFile(d.node, nil, 0)
	o.opening, o.draft, o.EmptiedBy = d.opening, d, d.emptiedBy
	w.Files.HandOverWriter(&o.Handle, out)
}

// openToRead opens a file that this mount may be writing, or has removed.
func (w *Through) openToRead(cancel <-chan struct{}, n *node, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	if !w.revalidate(n) {
		return kernel.Retry
	}
	if v, _ := w.table.state(n); v.draft != nil {
		v.draft.awaitRelease()
	}
	defer w.lockPath(pathlock.Read, target{node: n}).Unlock()
	if n.removed.Load() && !w.Retries.IsRepeated(in.Pid, n.path()) {
		return kernel.Retry
	}
	if w.watchDraft(n, out) {
		return gofuse.OK
	}
	if n.removed.Load() { // it is opened by a descriptor in /proc
		if o := w.openBeside(w.Req.Life, n); o != nil {
			w.handOver(o, openfile.OpenBefore, out)
			return gofuse.OK
		}
	}
	status := w.openStored(cancel, n, in, out)
	if status == kernel.Retry && w.watchDraft(n, out) { // a writer came meanwhile
		return gofuse.OK
	}
	return status
}

// watchDraft opens a writing node for a reader, who sees each write as on a local disk.
// It reports false if n is none.
func (w *Through) watchDraft(n *node, out *gofuse.OpenOut) bool {
	v, _ := w.table.state(n)
	if v.draft == nil || !w.table.openDraft(v.draft) {
		return false
	}
	o := w.newFile(n, nil, 0)
	o.opening = v.draft.opening
	out.Fh = w.Files.Add(&o.Handle)
	out.OpenFlags = gofuse.FOPEN_DIRECT_IO | gofuse.FOPEN_NOFLUSH
	return true
}

// hold returns the draft of a node, which lasts until letGo. If the path's writing node
// is another one, the thread is sent to look it up. The caller holds the path lock.
func (w *Through) hold(n *node, by *gofuse.Caller, emptied bool) (*draft, gofuse.Status) {
	v, _ := w.table.state(n)
	d := v.draft
	switch {
	case d != nil && !d.failed.Load():
	case n.removed.Load():
		return nil, kernel.Retry
	case !v.Writable:
		return nil, w.readOnly(n)
	default:
		if d = w.table.draftAt(n.path(), false); d == nil {
			var err error
			if d, err = w.beginDraft(n, by.Uid, emptied); errs.KindOf(err) == errs.NotFound {
				w.invalidate(n.path())
				return nil, kernel.Retry
			} else if err != nil {
				return nil, w.refused("open", n.path(), err)
			}
		}
	}
	if d.node != n {
		w.expect(d, by.Pid)
		return nil, kernel.Retry
	}
	if !d.arrived(func(x *expectation) bool { return x.pid == by.Pid }) {
		d.holds.Add(1)
	}
	d.closing.Store(false)
	if emptied {
		err := d.truncate(0)
		d.wrote(openfile.Nobody)
		if err != nil {
			w.letGo(d)
			return nil, w.refused("open", n.path(), err)
		}
	}
	return d, gofuse.OK
}

// beginDraft gives the path of an existing file a writing node: n itself, unless
// somebody reads it.
func (w *Through) beginDraft(n *node, uid uint32, emptied bool) (*draft, error) {
	v, _ := w.table.state(n)
	alone := v.size == 0 || w.opens.awaitClose(w.Req.Life, n, releaseTimeout)
	// A thread that is sent to another node may never arrive, and then has emptied nothing.
	writer, err := w.changer.OpenWriter(openfile.ForUser(w.Req.Life, uid), n.path(), client.WriteOptions{Keep: !emptied || !alone, Recover: true})
	if err != nil {
		return nil, err
	}
	e := writer.Entry()
	if e == nil || fileattr.TypeOf(e) != fileattr.TypeFile {
		writer.Abort()
		return nil, errs.NotFound
	}
	d := newDraft(writer, versionOf(e), w.Numbers.Of(v.ino))
	if w.table.attach(n, d) {
		w.Kernel.DropAttr(n.id)
	} else {
		d.apart = true
		w.table.attachNew(e, d)
	}
	w.drafts.add(d)
	return d, nil
}

// expectation holds a draft for a thread that was sent to its node. The kernel looks a
// path up again only once, so no reader may take that node meanwhile.
type expectation struct {
	pid    uint32
	cancel context.CancelFunc
}

// expect holds d until the thread arrives, or is given up.
func (w *Through) expect(d *draft, pid uint32) {
	ctx, cancel := context.WithTimeout(w.Req.Life, kernel.RetryTimeout)
	x := &expectation{pid: pid, cancel: cancel}
	d.holds.Add(1)
	d.expected = append(d.expected, x)
	w.Req.FollowUp(func() {
		defer cancel()
		<-ctx.Done()
		defer w.lockPath(pathlock.Change, target{node: d.node}).Unlock()
		if d.arrived(func(other *expectation) bool { return other == x }) {
			w.letGo(d)
		}
	})
}

// arrived ends an expectation that matches, whose hold passes to the caller. It reports
// whether there was one.
func (d *draft) arrived(match func(*expectation) bool) bool {
	i := slices.IndexFunc(d.expected, match)
	if i < 0 {
		return false
	}
	d.expected[i].cancel()
	d.expected = slices.Delete(d.expected, i, i+1)
	return true
}

// Create implements dispatch.Changer.
func (w *Through) Create(_ <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	if status != gofuse.OK {
		return status
	}
	defer w.lockPath(pathlock.Change, at).Unlock()
	d, status := w.create(at, in.Uid, in.Flags, w.firstAttr(at.node, in.Owner, fileattr.NewMode{Mode: fileattr.TypeFile | in.Mode, Umask: in.Umask}))
	if status != gofuse.OK {
		return status
	}
	w.table.draftAt(d.node.path(), true)
	w.fillEntry(&out.EntryOut, d.node, shown{draft: d}, 0)
	w.handOverDraft(d, in.Pid, &out.OpenOut)
	return gofuse.OK
}

// create begins a file that the kernel found missing, and holds its draft. The kernel has
// locked the directory, so a master is asked only where the flags need it.
func (w *Through) create(at target, uid, flags uint32, attr client.AttrChange) (*draft, gofuse.Status) {
	p := at.path()
	if w.table.draftAt(p, false) != nil {
		return nil, kernel.Retry
	}
	parent, _ := w.Entries.Get(at.node.path())
	o := client.WriteOptions{
		MissingIn: parent.Entry, Exclusive: flags&syscall.O_EXCL != 0, Keep: flags&(syscall.O_EXCL|syscall.O_TRUNC) == 0, Attr: attr,
		Recover: true,
	}
	writer, err := w.changer.OpenWriter(openfile.ForUser(w.Req.Life, uid), p, o)
	if err != nil {
		return nil, w.refused("create", p, err)
	}
	if o.Keep && writer.Entry() != nil { // it is there after all, and the kernel has to check its mode
		writer.Abort()
		w.invalidate(p)
		return nil, kernel.Retry
	}
	dir, _ := w.table.state(at.node)
	e := &client.Entry{Path: p, Writable: true, StrictAttr: dir.Strict}
	if !attr.IsZero() {
		e.Attr = &client.Attr{UID: *attr.UID, GID: *attr.GID, ATime: time.Now(), KeepsACLs: dir.Attr != nil && dir.Attr.KeepsACLs, Indexed: !dir.Attr.IsKept()}
		e.Attr.Apply(attr)
	}
	d := newDraft(writer, versionOf(e), fileattr.NewNumber())
	d.holds.Store(1)
	d.wrote(openfile.Nobody)
	w.vacate(at)
	w.table.attachNew(e, d)
	w.drafts.add(d)
	return d, gofuse.OK
}

// Mknod makes empty files. Under-stores have no devices, pipes or sockets.
func (w *Through) Mknod(_ <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	at, status := w.newName(in.NodeId, name)
	switch {
	case status != gofuse.OK:
		return status
	case in.Mode&syscall.S_IFMT != fileattr.TypeFile:
		return w.unsupported("mknod", at.path(), "the mount has no devices, pipes or sockets", gofuse.EPERM)
	}
	defer w.lockPath(pathlock.Change, at).Unlock()
	d, status := w.create(at, in.Uid, syscall.O_EXCL, w.firstAttr(at.node, in.Owner, fileattr.NewMode{Mode: in.Mode, Umask: in.Umask}))
	if status != gofuse.OK {
		return status
	}
	defer w.letGo(d)
	if status = w.commit(d); status == gofuse.OK {
		w.table.draftAt(d.node.path(), true)
		w.fillEntry(out, d.node, shown{draft: d}, 0)
	}
	return status
}

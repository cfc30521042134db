package fuse

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
	"millrace/fuse/internal/pathlock"
)

const maxLockedPaths = 1024

// writable answers the kernel's requests in a mount that is not read-only. What concerns
// files that nobody writes it leaves to fsys.
//
// Changes are made with the context of the mount, not of the request: the table of nodes
// must learn their outcome, even if the program is killed.
type writable struct {
	*fsys

	changer  Changer
	paths    pathlock.Table
	removals atomic.Uint32                // see locktable.Key
	locked   *lru.Cache[string, struct{}] // the paths that were locked last
	// explained has the kinds of unsupported calls that were logged.
	explained sync.Map
}

func newWritable(f *fsys, c Changer) *writable {
	f.look.writes = true
	w := &writable{fsys: f, changer: c}
	w.locked, _ = lru.New[string, struct{}](maxLockedPaths) // fails for a size below one only
	f.dentries.changing = w.paths.Changing
	return w
}

func (w *writable) Lookup(cancel <-chan struct{}, in *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	parent := w.table.get(in.NodeId)
	if parent == nil {
		return again
	}
	if len(name) > maxNewName {
		if v, _ := w.table.state(parent); v.attr.IsKept() && !v.back { // only object stores have such names
			return gofuse.Status(syscall.ENAMETOOLONG)
		}
	}
	lock := w.lockPath(pathlock.Read, target{parent, name})
	defer lock.Unlock()
	if d := w.table.draftAt(lock.Path, true); d != nil {
		w.fillEntry(out, d.node, shown{draft: d}, 0)
		return gofuse.OK
	}
	return w.fsys.Lookup(cancel, in, name, out)
}

func (w *writable) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := w.table.get(in.NodeId)
	if n == nil {
		return again
	}
	defer w.lockPath(pathlock.Read, target{node: n}).Unlock()
	if v, _ := w.table.state(n); v.draft != nil || n.removed.Load() {
		w.fillAttr(&out.Attr, n, v)
		return gofuse.OK
	}
	status := w.fsys.GetAttr(cancel, in, out)
	if status == gofuse.ENOENT && !n.dir && !w.callers.cameBack(in.Pid, n.path()) {
		return again // the kernel may still have the name, and would fail an open with O_CREAT
	}
	return status
}

// steady keeps a node from being renamed until it is unlocked.
func (w *writable) steady(id uint64) *pathlock.Lock {
	return w.lockPath(pathlock.Read, target{node: w.table.get(id)})
}

func (w *writable) ReadDir(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	defer w.steady(in.NodeId).Unlock()
	return w.fsys.ReadDir(cancel, in, out)
}

func (w *writable) ReadDirPlus(cancel <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	defer w.steady(in.NodeId).Unlock()
	return w.fsys.ReadDirPlus(cancel, in, out)
}

func (w *writable) Readlink(cancel <-chan struct{}, in *gofuse.InHeader) ([]byte, gofuse.Status) {
	defer w.steady(in.NodeId).Unlock()
	return w.fsys.Readlink(cancel, in)
}

func (w *writable) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	defer w.steady(in.NodeId).Unlock()
	return w.fsys.GetXAttr(cancel, in, name, dest)
}

func (w *writable) ListXAttr(cancel <-chan struct{}, in *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	defer w.steady(in.NodeId).Unlock()
	return w.fsys.ListXAttr(cancel, in, dest)
}

// Access is answered by the kernel itself (default_permissions).
func (w *writable) Access(<-chan struct{}, *gofuse.AccessIn) gofuse.Status { return gofuse.OK }

// StatFs reports more space than any program asks for: what the under-stores have left
// nobody knows.
func (w *writable) StatFs(cancel <-chan struct{}, in *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	const space, names = 1 << 50, 1 << 31
	status := w.fsys.StatFs(cancel, in, out)
	blocks := space / uint64(out.Frsize)
	out.Blocks, out.Bfree, out.Bavail, out.Files, out.Ffree = blocks, blocks, blocks, names, names
	return status
}

// invalidate outdates the cached answers about these paths, without waiting for the masters'
// invalidation of the mount's own change.
func (w *writable) invalidate(paths ...string) { w.entries.Invalidate(paths, nil) }

// learn enters what a change has left at its path.
func (w *writable) learn(e *client.Entry) {
	if e.Attr.IsKept() { // a directory's time may have been set
		w.touched.Remove(e.Path)
	}
	w.entries.Learn(e)
}

// refused answers a change that failed. The path may be other than the mount believed.
func (w *writable) refused(op, p string, err error) gofuse.Status {
	w.invalidate(p)
	switch status := w.faults.status(op, p, err); status {
	case gofuse.ENOTSUP, gofuse.EXDEV:
		return w.unsupported(op, p, err.Error(), status)
	case gofuse.EINTR: // the mount is ending, and musl takes EINTR from close(2) for success
		return gofuse.Status(syscall.ENOTCONN)
	default:
		return status
	}
}

// end leaves to the workers' recovery directories what programs that were cut off had not
// committed. It is not stored, since it may be half a file.
func (w *writable) end() {
	var all sync.WaitGroup
	for _, d := range w.drafts.list() {
		if _, dirty := d.progress(); dirty && !d.node.removed.Load() {
			w.log.Warn("the mount ended while a file was written; what was not closed or synced is not stored: see `millrace recovery ls`",
				slog.String("path", d.node.path()))
		}
		all.Go(d.writer.Abandon)
	}
	all.Wait()
	w.fsys.end()
}

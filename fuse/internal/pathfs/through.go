package pathfs

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/pathlock"
)

// Client is what Through needs of fuse.Changer.
type Client interface {
	OpenWriter(ctx context.Context, path string, o client.WriteOptions) (*client.Writer, error)
	Remove(ctx context.Context, path string, o client.RemoveOptions) error
	Rename(ctx context.Context, from, to string, o client.RenameOptions) (*client.Entry, error)
	Mkdir(ctx context.Context, path string, o client.MkdirOptions) (*client.Entry, error)
	Symlink(ctx context.Context, path, target string, a client.AttrChange) (*client.Entry, error)
	SetAttr(ctx context.Context, path, ifVersion string, change client.AttrChange) (*client.Entry, error)
	Xattrs(ctx context.Context, path string) (map[string][]byte, error)
}

// Through makes the changes that go straight to an under-store, and implements dispatch.Changer.
//
// Changes are made with the context of the mount, not of the request: the table of nodes
// must learn their outcome, even if the program is killed.
type Through struct {
	*FS

	changer  Client
	removals atomic.Uint32 // see locktable.Key
	// explained has the kinds of unsupported calls that were logged.
	explained sync.Map
	abandoned bool // the mount has ended, and commits nothing more
}

func newThrough(f *FS, c Client) *Through {
	w := &Through{FS: f, changer: c}
	f.dentries.changing = w.paths.Changing
	return w
}

// lookup finds the files that are being written, too.
func (w *Through) lookup(cancel <-chan struct{}, in *gofuse.InHeader, parent *node, name string, out *gofuse.EntryOut) gofuse.Status {
	if len(name) > kernel.MaxNewName {
		if v, _ := w.table.state(parent); v.Attr.IsKept() && !v.Back { // only object stores have such names
			return gofuse.Status(syscall.ENAMETOOLONG)
		}
	}
	lock := w.lockPath(pathlock.Read, target{parent, name})
	defer lock.Unlock()
	if d := w.table.draftAt(lock.Path, true); d != nil {
		w.fillEntry(out, d.node, shown{draft: d}, 0)
		return gofuse.OK
	}
	return w.lookupStored(cancel, in, parent, name, out)
}

// invalidate outdates the cached answers about these paths, without waiting for the masters'
// invalidation of the mount's own change.
func (w *Through) invalidate(paths ...string) { w.Entries.Invalidate(paths, nil) }

// learn enters what a change has left at its path.
func (w *Through) learn(e *client.Entry) {
	if e.Attr.IsKept() { // a directory's time may have been set
		w.touched.Remove(e.Path)
	}
	w.Entries.Learn(e)
}

// refused answers a change that failed. The path may be other than the mount believed.
func (w *Through) refused(op, p string, err error) gofuse.Status {
	w.invalidate(p)
	status := w.Faults.ChangeStatus(op, p, err)
	if status == gofuse.ENOTSUP || status == gofuse.EXDEV {
		return w.unsupported(op, p, err.Error(), status)
	}
	return status
}

// readOnly answers a change of what this mount may not write, and says once how to allow it: EROFS cannot.
func (w *Through) readOnly(n *node) gofuse.Status {
	if _, told := w.explained.LoadOrStore(gofuse.EROFS, true); !told {
		w.Log.Info("a write was refused: it needs a writable under-store (`millrace ufs set PATH write=through`) and, "+
			"with security, a grant for this mount's name (`millrace access grant NAME write PATH`)", slog.String("path", n.path()))
	}
	return gofuse.EROFS
}

// abandon leaves to the workers' recovery directories what programs that were cut off had not
// committed. It is not stored, since it may be half a file.
func (w *Through) abandon() {
	var all sync.WaitGroup
	for _, d := range w.drafts.list() {
		if _, dirty := d.writer.Progress(); dirty && !d.node.removed.Load() {
			w.Log.Warn("the mount ended while a file was written; what was not closed or synced is not stored: see `millrace recovery ls`",
				slog.String("path", d.node.path()))
		}
		all.Go(d.writer.Abandon)
	}
	all.Wait()
	w.abandoned = true
}

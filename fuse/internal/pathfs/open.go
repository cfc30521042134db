package pathfs

import (
	"context"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

// Open opens a file for reading.
func (f *FS) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := f.table.get(in.NodeId)
	switch {
	case n == nil:
		return kernel.Retry
	case n.dir:
		return gofuse.EISDIR
	case f.unopened != nil:
		return gofuse.ENOSYS // the kernel does not ask again
	case f.Through != nil:
		return f.Through.openToRead(cancel, n, in, out)
	default:
		return f.openStored(cancel, n, in, out)
	}
}

// openStored opens what the under-store has.
func (f *FS) openStored(cancel <-chan struct{}, n *node, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	ctx := f.Req.Context(cancel, in.Pid)
	defer ctx.End()
	noatime := in.Flags&unix.O_NOATIME != 0 // overlays open files so, and few others
	if noatime {
		f.table.holds(n)
	}
	o, why, status := f.openNode(ctx, n, in.Pid, noatime)
	if status != gofuse.OK {
		return status
	}
	f.handOver(o, why, out)
	return gofuse.OK
}

// handOver answers an OPEN with a file that was opened for reading.
func (f *FS) handOver(o *openFile, why openfile.Reason, out *gofuse.OpenOut) {
	o.Direct = o.opening.direct
	f.Files.HandOverReader(&o.Handle, o.opening.backing, why, out)
}

// openTries bounds how often an open begins anew since the object was replaced
// meanwhile.
const openTries = 32

// openNode opens the version that the node's path has now. Where others have the
// node open at another one, or nothing is there any more, the kernel is to look
// the path up again. A thread that comes back with the same node, since it was not opened by
// its name (a file that is bind-mounted by itself, a descriptor in /proc) or is
// held by an overlay, is served with it.
func (f *FS) openNode(ctx *kernel.Request, n *node, pid uint32, noatime bool) (*openFile, openfile.Reason, gofuse.Status) {
	back := false
	for range openTries {
		e, asked, status := f.present(ctx, n.path())
		if status != gofuse.OK {
			return nil, "", status
		}
		there := e != nil && !e.Dir && !e.IsLink()
		if there && f.trees.Serves(e) && !f.cameBack(ctx, &back, n, pid, noatime) { // the object has entered a tree
			f.Retries.Expect(pid, n.path(), false)
			return nil, "", kernel.Retry
		}
		if !there || !f.table.turn(n, e, asked) {
			switch {
			case !f.cameBack(ctx, &back, n, pid, noatime):
				return nil, "", kernel.Retry
			case !there:
				return nil, "", gofuse.ENOENT
			}
			if f.opens.awaitClose(ctx, n, closeTimeout) {
				continue
			}
			if o := f.openBeside(ctx, n); o != nil {
				return o, o.opening.joined(), gofuse.OK
			}
			f.opens.oust(n, e, asked)
		}
		f.opens.tellMoved(n, 0)
		o, why, err := f.openVersion(ctx, n, e, pid)
		switch {
		case errs.KindOf(err) == errs.Stale:
			f.Entries.Drop(n.path()) // the masters know better by now
		case err != nil:
			return nil, "", f.Faults.Status("open", n.path(), err)
		case o != nil:
			f.Retries.Served(pid, n.path())
			f.Retries.Arrived(pid, n.path(), n.id) // a file of a tree may have sent it here
			return o, why, gofuse.OK
		}
	}
	return nil, "", kernel.Retry
}

// cameBack reports whether a thread that opens n cannot be sent back, and notes that in known.
func (f *FS) cameBack(ctx context.Context, known *bool, n *node, pid uint32, noatime bool) bool {
	*known = *known || noatime && opensForOverlay(ctx, pid) || f.Retries.IsRepeated(pid, n.path())
	return *known
}

// openVersion opens a node at the version of e. It returns nil if the node shows
// another one by now, and errs.Stale if that version cannot be had any more.
func (f *FS) openVersion(ctx *kernel.Request, n *node, e *client.Entry, pid uint32) (*openFile, openfile.Reason, error) {
	file, err := f.OpenEntry(ctx, e)
	if err != nil {
		return nil, "", err
	}
	o := f.newFile(n, file, e.Size)
	var why openfile.Reason
	if o.opening, why = f.opens.enter(ctx, n, e, file, f.mayPassThrough(e)); o.opening == nil {
		f.Files.CloseFile(&o.Handle)
		return nil, "", nil
	}
	if o.opening.backing.IsSet() {
		return o, why, nil
	}
	if why == openfile.NotCached || why == openfile.NoDescriptor {
		f.Files.NotLocal(&o.Handle)
	}
	if o.Opener = pid; n.tried.Load() {
		f.Files.DeferHead(&o.Handle)
	} else if o.Size > 0 {
		readable, err := f.Files.ReadHead(ctx, &o.Handle)
		if err != nil {
			o.Release()
			return nil, "", err
		} else if readable {
			n.tried.Store(true)
		}
	}
	o.DropPages = n.mayHaveOtherPages(e.Ticket)
	return o, why, nil
}

// present is namecache.Cache.Resolve with an errno.
func (f *FS) present(ctx context.Context, path string) (e *client.Entry, asked time.Time, status gofuse.Status) {
	e, asked, err := f.Entries.Resolve(ctx, path)
	return e, asked, f.Faults.Status("open", path, err)
}

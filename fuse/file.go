package fuse

import (
	"context"
	"log/slog"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/fuse/internal/locktable"
	"millrace/internal/errs"
)

// openFile is an open descriptor of the kernel. It is of one version for its
// life, also when its node goes on to another.
type openFile struct {
	node     *node
	tree     *treeNode // if the file is in a tree; then node has only a path
	writes   bool      // it counts among the writers of tree
	borrowed bool      // the kernel has opened a path node for it; see backFS.borrow
	size     int64     // of the version
	opening  *opening  // nil where the kernel tells of no opens
	file     File      // nil if it is passed through beside others, or empty
	local    local
	head     head
	// dropPages says that the kernel may have other pages than the version's.
	dropPages bool
	// draft is what the descriptor holds, if it may write or has made the file.
	draft *draft
	// emptiedBy is the process that made or emptied the file, by this open or one before it; else 0.
	emptiedBy uint32

	hasRead atomic.Bool                    // in a writable mount
	opener  uint32                         // the thread, in a tree
	locks   atomic.Pointer[locktable.File] // set by its first request for a lock
	flushes bool                           // each close sends a FLUSH
}

// close lets go of what was opened.
func (o *openFile) close() error {
	o.head.drop()
	if o.file == nil {
		return nil
	}
	return o.file.Close()
}

func (f *fsys) Open(cancel <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	n := f.table.get(in.NodeId)
	switch {
	case n == nil:
		return gofuse.Status(syscall.ESTALE)
	case n.dir:
		return gofuse.EISDIR
	case in.Flags&syscall.O_ACCMODE != uint32(os.O_RDONLY) || in.Flags&uint32(os.O_TRUNC) != 0:
		return gofuse.EROFS
	case f.unopened != nil:
		return gofuse.ENOSYS // the kernel does not ask again
	}
	ctx := f.req.context(cancel, in.Pid)
	defer ctx.end()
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
func (f *fsys) handOver(o *openFile, why reason, out *gofuse.OpenOut) {
	passed := o.opening.backing != 0
	f.client.CountOpen(passed)
	f.metrics.open(passed, why)
	switch out.OpenFlags = gofuse.FOPEN_NOFLUSH; {
	case passed:
		f.metrics.passedBytes.Add(float64(o.size))
		out.OpenFlags |= gofuse.FOPEN_PASSTHROUGH
		out.BackingID = o.opening.backing
		if c, ok := f.client.(passedCounter); ok {
			c.CountPassed(o.size)
		}
	case o.opening.direct:
		out.OpenFlags |= gofuse.FOPEN_DIRECT_IO
	case !o.dropPages:
		out.OpenFlags |= gofuse.FOPEN_KEEP_CACHE
	}
	if o.flushes = o.flushes || f.look.writes && o.size == 0; o.flushes { // it may well be a lock file
		out.OpenFlags &^= gofuse.FOPEN_NOFLUSH
	}
	out.Fh = f.files.add(o)
}

// again is the answer to an OPEN on which the kernel looks the whole path up
// again, unseen by the program.
const again = gofuse.Status(syscall.ESTALE)

// openTries bounds how often an open begins anew since the object was replaced
// meanwhile.
const openTries = 32

// openNode opens the version that the node's path has now. Where others have the
// node open at another one, or nothing is there any more, the kernel is to look
// the path up again. A thread that comes back with the same node, since it was not opened by
// its name (a file that is bind-mounted by itself, a descriptor in /proc) or is
// held by an overlay, is served with it.
func (f *fsys) openNode(ctx context.Context, n *node, pid uint32, noatime bool) (*openFile, reason, gofuse.Status) {
	back := false
	for range openTries {
		e, asked, status := f.present(ctx, n.path())
		if status != gofuse.OK {
			return nil, "", status
		}
		there := e != nil && !e.Dir && !e.IsLink()
		if there && f.trees.serves(e) && !f.cameBack(ctx, &back, n, pid, noatime) { // the object has entered a tree
			f.trees.sent.add(pid, n.path(), false)
			return nil, "", again
		}
		if !there || !f.table.turn(n, e, asked) {
			switch {
			case !f.cameBack(ctx, &back, n, pid, noatime):
				return nil, "", again
			case !there:
				return nil, "", gofuse.ENOENT
			}
			if f.pass.awaitClose(ctx, n, closeTimeout) {
				continue
			}
			if o := f.openBeside(ctx, n); o != nil {
				return o, o.opening.joined(), gofuse.OK
			}
			f.pass.oust(n, e, asked)
		}
		f.pass.tellMoved(n, 0)
		o, why, err := f.openVersion(ctx, n, e)
		switch {
		case errs.KindOf(err) == errs.Stale:
			f.entries.Drop(n.path()) // the masters know better by now
		case err != nil:
			return nil, "", f.faults.status("open", n.path(), err)
		case o != nil:
			f.callers.served(pid, n.path())
			return o, why, gofuse.OK
		}
	}
	return nil, "", again
}

// cameBack reports whether a thread that opens n cannot be sent back, and notes that in known.
func (f *fsys) cameBack(ctx context.Context, known *bool, n *node, pid uint32, noatime bool) bool {
	*known = *known || noatime && opensForOverlay(ctx, pid) || f.callers.cameBack(pid, n.path())
	return *known
}

// openVersion opens a node at the version of e. It returns nil if the node shows
// another one by now, and errs.Stale if that version cannot be had any more.
func (f *fsys) openVersion(ctx context.Context, n *node, e *client.Entry) (*openFile, reason, error) {
	file, err := f.client.OpenEntry(ctx, e)
	if err != nil {
		return nil, "", err
	}
	o := &openFile{node: n, size: e.Size, file: file}
	var why reason
	if o.opening, why = f.pass.enter(ctx, n, e, file); o.opening == nil {
		f.closeFile(o)
		return nil, "", nil
	}
	if o.opening.backing != 0 {
		return o, why, nil
	}
	if why == notCached || why == noDescriptor {
		o.local.later(f.table, time.Now())
	}
	if err := f.begin(ctx, o); err != nil {
		f.release(o)
		return nil, "", err
	}
	o.dropPages = n.mayHaveOtherPages(e.Ticket)
	return o, why, nil
}

// present is namecache.Cache.Resolve with an errno.
func (f *fsys) present(ctx context.Context, path string) (e *client.Entry, asked time.Time, status gofuse.Status) {
	e, asked, err := f.entries.Resolve(ctx, path)
	return e, asked, f.faults.status("open", path, err)
}

func (f *fsys) Release(_ <-chan struct{}, in *gofuse.ReleaseIn) {
	o, ok := f.files.remove(in.Fh)
	if !ok {
		return
	}
	f.release(o)
}

// release lets go of an open file.
func (f *fsys) release(o *openFile) {
	if o.tree != nil {
		f.trees.leave(o)
	} else {
		f.pass.leave(o.node, o.opening)
	}
	f.closeFile(o)
}

func (f *fsys) closeFile(o *openFile) {
	if err := o.close(); err != nil {
		f.log.Debug("close", slog.String("path", o.node.path()), slog.Any("error", err))
	}
}

// Flush and fsync have nothing to do in a read-only mount. Where opens are
// not asked for, they cannot say that a close is not to flush: the kernel
// learns it here, for the life of the mount.
func (f *fsys) Flush(<-chan struct{}, *gofuse.FlushIn) gofuse.Status {
	if f.unopened != nil {
		return gofuse.ENOSYS
	}
	return gofuse.OK
}

func (f *fsys) Fsync(<-chan struct{}, *gofuse.FsyncIn) gofuse.Status { return gofuse.OK }

func (f *fsys) FsyncDir(<-chan struct{}, *gofuse.FsyncIn) gofuse.Status { return gofuse.OK }

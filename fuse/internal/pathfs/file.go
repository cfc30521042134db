package pathfs

import (
	"errors"
	"sync/atomic"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/pathlock"
	"millrace/internal/errs"
	"millrace/internal/outage"
)

// openFile is an open descriptor of a path node, and implements openfile.Ops. A reader is of one
// version, also when its node goes on to another, until it takes a lock or mirrors a file of a tree.
type openFile struct {
	openfile.Handle
	fs      *FS
	node    *node
	opening *opening // nil where the kernel tells of no opens
	// draft is what the descriptor holds, if it may write or has made the file.
	draft   *draft
	hasRead atomic.Bool
}

// newFile returns a descriptor that reads file, which may be nil.
func (f *FS) newFile(n *node, file openfile.File, size int64) *openFile {
	o := &openFile{fs: f, node: n}
	o.Ops, o.File, o.Size = o, file, size
	return o
}

// opened returns the descriptor of a handle, if it is of a path node.
func (f *FS) opened(fh uint64) (o *openFile, ok bool) {
	if h, found := f.Files.Get(fh); found {
		o, ok = h.Ops.(*openFile)
	}
	return o, ok
}

func (o *openFile) Path() string { return o.node.path() }

// Read is repeated if it has failed while this mount gave the file another source.
func (o *openFile) Read(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	f := o.fs
	for first := !o.hasRead.Swap(true); ; first = false {
		if mirrored, ok := f.mirrored(o.opening); ok {
			return mirrored.Ops.Read(cancel, in, buf)
		}
		s := o.opening.source.Load()
		res, status := o.readFrom(s, cancel, in, buf)
		if status == gofuse.OK {
			return res, status
		}
		if v, _ := f.table.state(o.node); v.draft != nil {
			f.Through.checkWriter(v.draft)
			if first && status == kernel.Retry && f.Through.moveUnread(o, v.draft) {
				continue
			}
		}
		f.paths.AwaitMove(o.Path())
		if _, ok := f.mirrored(o.opening); !ok && o.opening.source.Load() == s {
			return nil, status
		}
	}
}

func (o *openFile) Refresh() {
	if mirrored, ok := o.fs.mirrored(o.opening); ok {
		mirrored.Ops.Refresh()
	}
}

// readFrom reads a source, or with nil the version that was opened.
func (o *openFile) readFrom(s *source, cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	switch f := o.fs; {
	case s != nil:
		ctx := f.Req.Context(cancel, in.Pid)
		defer ctx.End()
		got, err := s.read(ctx, buf[:min(int(in.Size), len(buf))], int64(in.Offset))
		return f.Files.Reply(&o.Handle, buf, got, err)
	case o.opening.gone.Load():
		return nil, f.Faults.Status("read", o.Path(), errs.E(errs.Stale, "", "", errors.New("the object was replaced, and others opened the new one")))
	default:
		return f.Files.Read(cancel, in, buf, &o.Handle)
	}
}

func (o *openFile) VersionGone() (repeated bool) {
	o.fs.Entries.Drop(o.Path())
	if o.opening == nil { // others may read on what they have of it
		return !o.node.tried.Load()
	}
	o.node.tried.Store(false)
	return false
}

func (o *openFile) Write(in *gofuse.WriteIn, data []byte) (int, gofuse.Status) {
	_, n, err := o.draft.writer.Apply(in, data)
	o.draft.wrote(openfile.AuthorOf(in))
	timedOut := outage.Is(err) && o.draft.writer.Err() == nil
	if o.draft.incomplete.Store(timedOut); timedOut && n > 0 {
		return n, gofuse.OK
	}
	return n, o.fs.Through.draftStatus("write", o.draft, err)
}

// Fallocate changes size and bytes, but reserves no space. The kernel lets no write run beside it.
func (o *openFile) Fallocate(in *gofuse.FallocateIn) gofuse.Status {
	w, e := o.draft.writer, block.Extent{Offset: int64(in.Offset), Length: int64(in.Length)}
	var err error
	if in.Mode&openfile.ZeroingModes != 0 && e.Offset < w.Size() {
		err = w.Zero(e)
		o.draft.wrote(openfile.Anybody)
	}
	if err == nil && in.Mode&unix.FALLOC_FL_KEEP_SIZE == 0 && e.End() > w.Size() {
		err = w.Truncate(e.End())
		o.draft.wrote(openfile.Anybody)
	}
	return o.fs.Through.draftStatus("fallocate", o.draft, err)
}

func (o *openFile) Flush(in *gofuse.FlushIn) gofuse.Status {
	d, status := o.draft, gofuse.OK
	failed := d.writer.Err() != nil // waits for a commit that is under way
	if written, onlyEmptied := d.writer.Owes(in.LockOwner); failed || written || onlyEmptied && o.fs.Files.IsLastClose(&o.Handle, d.ino, in.Pid) {
		status = o.fs.Through.sync(d)
	}
	d.closing.Store(d.holds.Load() == 1)
	return status
}

func (o *openFile) Fsync() gofuse.Status { return o.sync(false) }

func (o *openFile) CommitToUnlock() gofuse.Status { return o.sync(true) }

func (o *openFile) sync(toUnlock bool) gofuse.Status {
	v, _ := o.fs.table.state(o.node)
	if v.draft == nil && !o.node.removed.Load() {
		v.draft = o.fs.table.draftAt(o.node.path(), false)
	}
	if v.draft == nil {
		return gofuse.OK
	}
	if toUnlock && v.draft.isIncomplete() {
		v.draft.writer.Fail(openfile.Incomplete(errs.Unavailable))
	}
	status := o.fs.Through.sync(v.draft)
	if toUnlock && status != gofuse.OK && !v.draft.failed.Load() {
		return openfile.CommitTimedOut
	}
	return status
}

func (o *openFile) Release() {
	f := o.fs
	f.opens.leave(o.node, o.opening)
	f.Files.CloseFile(&o.Handle)
	if o.draft != nil && !f.Through.abandoned {
		defer f.lockPath(pathlock.Change, target{node: o.node}).Unlock()
		f.Through.letGo(o.draft)
	}
}

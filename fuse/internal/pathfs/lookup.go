package pathfs

import (
	"path"
	"slices"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/namecache"
	"millrace/fuse/internal/packtime"
	"millrace/fuse/internal/shared"
	"millrace/internal/errs"
)

const (
	// dirTimeout is for attributes of directories that have no time: they change
	// only with an invalidation.
	dirTimeout = time.Hour
	// fileTimeout is for attributes of files that stay at their version until the kernel
	// is told otherwise.
	fileTimeout = time.Hour
	// outageTimeout is how long an entry lives that could not be confirmed,
	// since no master answered.
	outageTimeout = time.Second
)

// Lookup implements dispatch.Nodes.
func (f *FS) Lookup(cancel <-chan struct{}, header *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	parent := f.table.get(header.NodeId)
	switch {
	case parent == nil:
		return kernel.Retry
	case f.Back != nil:
		return f.Back.lookup(cancel, header, parent, name, out)
	case f.Through != nil:
		return f.Through.lookup(cancel, header, parent, name, out)
	default:
		return f.lookupStored(cancel, header, parent, name, out)
	}
}

// lookupStored finds what the under-store has.
func (f *FS) lookupStored(cancel <-chan struct{}, header *gofuse.InHeader, parent *node, name string, out *gofuse.EntryOut) gofuse.Status {
	switch {
	case !parent.dir:
		return gofuse.ENOTDIR
	case len(name) > namecache.MaxName:
		return gofuse.Status(syscall.ENAMETOOLONG)
	case !namecache.ValidName(name):
		return gofuse.ENOENT
	}
	path, now := shared.Join(parent.path(), name), time.Now()
	if e, asked, until, absent, ok := f.Entries.Glance(path, now); ok {
		if absent {
			return f.nothing(out, path, header.Pid, asked, until.Sub(now))
		}
		f.reply(out, &e, asked, header.Pid, until.Sub(now))
		return gofuse.OK
	}
	a, known := f.Entries.Get(path)
	if !known {
		if until, ok := f.Entries.Absent(path, now); ok {
			return f.nothing(out, path, header.Pid, now, until.Sub(now))
		}
	}
	ctx := f.Req.Context(cancel, header.Pid)
	defer ctx.End()
	if !namecache.IsTreeFile(a.Entry) { // for which no listing answers
		f.Entries.CountMiss(parent.path(), now)
	} else if now.Before(a.Entry.CompleteUntil) && !f.Entries.Overtaken(path, &a) {
		if status := f.trees.ReplyKnown(ctx, out, a.Entry, header.Pid); status != kernel.Retry {
			return status
		}
	}
	e, err := f.Entries.Confirm(ctx, path, now, a.Entry)
	if err != nil {
		return f.lookupFailed(path, header.Pid, now, a.Entry, err, out)
	}
	f.reply(out, e, now, header.Pid, time.Until(e.ValidUntil))
	return gofuse.OK
}

// reply answers a lookup with the node that the name stands for. An overlay that
// asks gets the node which it holds.
func (f *FS) reply(out *gofuse.EntryOut, e *client.Entry, asked time.Time, pid uint32, valid time.Duration) {
	if f.trees.Serves(e) && e.Dir {
		f.trees.ReplyRoot(out, e)
		return
	} else if f.trees.Serves(e) {
		f.trees.ReplyFile(out, e, asked, pid)
		return
	}
	n, v, others := f.table.refer(e, asked)
	if others && asksForOverlay(f.Req.Life, pid) {
		held := f.overlays.held(f.table, e.Path, pid)
		f.table.forget(n.id, 1)
		if n = held; !f.table.turn(n, e, asked) {
			valid = 0
		}
		v, _ = f.table.state(n)
	}
	f.fillEntry(out, n, v, f.dentries.validFor(n, asked, valid))
}

// nothing answers that a name does not exist; the kernel remembers it as long
// as that answer is valid. An overlay that asks gets the node which it holds, and will
// find nothing there.
func (f *FS) nothing(out *gofuse.EntryOut, path string, pid uint32, asked time.Time, valid time.Duration) gofuse.Status {
	if f.table.has(path) && asksForOverlay(f.Req.Life, pid) {
		if n := f.overlays.held(f.table, path, pid); n != nil {
			v, _ := f.table.state(n)
			f.fillEntry(out, n, v, 0)
			out.SetAttrTimeout(0)
			return gofuse.OK
		}
	}
	f.Retries.Served(pid, path)
	if valid <= 0 || f.changesNamesBeside(path) || !f.dentries.absences.add(path, valid) || f.Entries.Outdated(path, false, asked) {
		return gofuse.ENOENT
	}
	out.NodeId = 0
	out.SetEntryTimeout(valid)
	return gofuse.OK
}

// changesNamesBeside reports whether this mount may change names in the directory of p. The kernel
// must not cache missing names there: they cannot be dropped while such a change waits for other
// mounts, which may be waiting for this one.
func (f *FS) changesNamesBeside(p string) bool {
	return f.Look.Writes && slices.ContainsFunc(f.table.nodesAt(path.Dir(p)), func(dir *node) bool {
		v, _ := f.table.state(dir)
		return v.Writable
	})
}

// lookupFailed answers a lookup that the masters did not: a name that was
// known goes on with its ticket while no master can be asked.
func (f *FS) lookupFailed(path string, pid uint32, asked time.Time, known *client.Entry, err error, out *gofuse.EntryOut) gofuse.Status {
	kind := errs.KindOf(err)
	if kind == errs.NotFound {
		return f.nothing(out, path, pid, asked, time.Until(client.NotFoundUntil(err)))
	}
	if namecache.ServesStale(kind, known) {
		f.reply(out, known, time.Time{}, pid, outageTimeout)
		return gofuse.OK
	}
	return f.Faults.Status("lookup", path, err)
}

// Forget implements dispatch.Nodes.
func (f *FS) Forget(nodeID, count uint64) {
	f.overlays.takeBack(nodeID)
	f.table.forget(nodeID, count)
}

// fillEntry answers with a node that has been referred to. valid is how long
// the name may stand for it.
func (f *FS) fillEntry(out *gofuse.EntryOut, n *node, v shown, valid time.Duration) {
	out.NodeId = n.id
	out.Generation = 1
	f.fillAttr(&out.Attr, n, v)
	if v.draft != nil {
		return // the kernel asks each time, and no master is needed for the answer
	}
	valid = max(valid, 0)
	out.SetEntryTimeout(valid)
	switch {
	case n.dir && v.mtime == packtime.NoStamp:
		out.SetAttrTimeout(dirTimeout)
	case !v.shared:
		out.SetAttrTimeout(f.table.attrTimeout(n, valid+kernel.AttrGrace))
	}
}

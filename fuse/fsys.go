package fuse

import (
	"context"
	"log/slog"
	"path"
	"slices"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/locktable"
	"millrace/fuse/internal/namecache"
	"millrace/fuse/internal/packtime"
	"millrace/internal/errs"
)

const (
	typeFile uint32 = syscall.S_IFREG
	typeDir  uint32 = syscall.S_IFDIR
	typeLink uint32 = syscall.S_IFLNK

	// dirTimeout is for attributes of directories that have no time: they change
	// only with an invalidation.
	dirTimeout = time.Hour
	// fileTimeout is for attributes of files that stay at their version until the kernel
	// is told otherwise.
	fileTimeout = time.Hour
	// attrGrace is how much longer attributes are valid than the name that they
	// came with, so that it alone is asked for.
	attrGrace = time.Second
	// outageTimeout is how long an entry lives that could not be confirmed,
	// since no master answered.
	outageTimeout = time.Second

	statBlock = 512     // unit of st_blocks
	ioSize    = 1 << 20 // preferred size of a read
)

// fsys answers the kernel's requests. Changes are refused by readOnly, and all
// else that is not answered here or in the files beside is "not implemented".
type fsys struct {
	readOnly

	look     look
	client   Client
	table    *table
	entries  *namecache.Cache
	dentries *invalidator
	drafts   draftSet
	numbers  inodeNumbers
	touched  touchedDirs
	links    readLinks
	// listedNodes is how many nodes there may be for listings to make more.
	listedNodes int
	listXattrs  bool
	// extendedSetXattr says that the kernel sends SetXAttrFlags.
	extendedSetXattr bool

	pass    *passthrough
	backer  func(*gofuse.Server) backer
	spliced span // the reads that are, by their lengths

	unopened *unopened // nil if the kernel tells of opens
	overlays overlays
	trees    *treeFS // nil if trees are served by their paths
	locks    *locktable.Table

	req     *requests
	files   handles[*openFile]
	heads   headPool
	callers callers
	dirs    handles[*dirStream]
	replies replies
	faults  *faultLog
	metrics *metrics
	log     *slog.Logger
}

func newFsys(cfg *Config, l look, root *client.Entry, c Client, req *requests, m *metrics, log *slog.Logger) *fsys {
	t := newTable(root)
	mode := cfg.Passthrough
	if cfg.NoOpen {
		mode = PassthroughOff
	}
	f := &fsys{
		readOnly:    readOnly{gofuse.NewDefaultRawFileSystem()},
		look:        l,
		client:      c,
		table:       t,
		pass:        newPassthrough(t, mode, log),
		entries:     namecache.New(int64(cfg.EntryCache), c, req.background),
		touched:     newTouchedDirs(),
		links:       newReadLinks(),
		listedNodes: cfg.ListedNodes,
		listXattrs:  cfg.ListXattrs,
		locks:       locktable.New(req.life, lockerOf(cfg, c), log),
		req:         req,
		faults:      newFaultLog(log),
		metrics:     m,
		log:         log,
	}
	f.entries.Put(root, time.Now())
	f.dentries = &invalidator{table: t, entries: f.entries, pass: f.pass, faults: f.faults}
	if cfg.NoOpen {
		f.unopened, t.fixed = newUnopened(), true
	}
	return f
}

// Init implements gofuse.RawFileSystem.
func (f *fsys) Init(s *gofuse.Server) {
	f.pass.begin(f.backer(s), s.KernelSettings().Flags64()&gofuse.CAP_PASSTHROUGH != 0)
	f.extendedSetXattr = s.KernelSettings().Flags64()&gofuse.CAP_SETXATTR_EXT != 0
}

func (f *fsys) String() string { return "millrace" }

// join returns the namespace path of a name in a directory.
func join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}

func (f *fsys) Lookup(cancel <-chan struct{}, header *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	parent := f.table.get(header.NodeId)
	switch {
	case parent == nil:
		return gofuse.Status(syscall.ESTALE)
	case !parent.dir:
		return gofuse.ENOTDIR
	case len(name) > namecache.MaxName:
		return gofuse.Status(syscall.ENAMETOOLONG)
	case !namecache.ValidName(name):
		return gofuse.ENOENT
	}
	path, now := join(parent.path(), name), time.Now()
	if e, asked, until, absent, ok := f.entries.Glance(path, now); ok {
		if absent {
			return f.nothing(out, path, header.Pid, asked, until.Sub(now))
		}
		f.stand(out, &e, asked, header.Pid, until.Sub(now))
		return gofuse.OK
	}
	a, known := f.entries.Get(path)
	if !known {
		if until, ok := f.entries.Absent(path, now); ok {
			return f.nothing(out, path, header.Pid, now, until.Sub(now))
		}
	}
	if !namecache.IsTreeFile(a.Entry) { // for which no listing answers
		f.entries.CountMiss(parent.path(), now)
	}
	ctx := f.req.context(cancel, header.Pid)
	defer ctx.end()
	e, err := f.entries.Confirm(ctx, path, now, a.Entry)
	if err != nil {
		return f.lookupFailed(path, header.Pid, now, a.Entry, err, out)
	}
	f.stand(out, e, now, header.Pid, time.Until(e.ValidUntil))
	return gofuse.OK
}

// stand answers a lookup with the node that the name stands for. An overlay that
// asks gets the node which it holds.
func (f *fsys) stand(out *gofuse.EntryOut, e *client.Entry, asked time.Time, pid uint32, valid time.Duration) {
	if f.trees.serves(e) && e.Dir {
		f.trees.standRoot(out, e)
		return
	} else if f.trees.serves(e) {
		f.trees.standFile(out, e, asked, pid)
		return
	}
	n, v, others := f.table.refer(e, asked)
	if others && asksForOverlay(f.req.life, pid) {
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
func (f *fsys) nothing(out *gofuse.EntryOut, path string, pid uint32, asked time.Time, valid time.Duration) gofuse.Status {
	if f.table.has(path) && asksForOverlay(f.req.life, pid) {
		if n := f.overlays.held(f.table, path, pid); n != nil {
			v, _ := f.table.state(n)
			f.fillEntry(out, n, v, 0)
			out.SetAttrTimeout(0)
			return gofuse.OK
		}
	}
	f.callers.served(pid, path)
	if valid <= 0 || f.changesNamesBeside(path) || !f.dentries.absences.add(path, valid) || f.entries.Outdated(path, false, asked) {
		return gofuse.ENOENT
	}
	out.NodeId = 0
	out.SetEntryTimeout(valid)
	return gofuse.OK
}

// changesNamesBeside reports whether this mount may change names in the directory of p. The kernel
// must not cache missing names there: they cannot be dropped while such a change waits for other
// mounts, which may be waiting for this one.
func (f *fsys) changesNamesBeside(p string) bool {
	return f.look.writes && slices.ContainsFunc(f.table.nodesAt(path.Dir(p)), func(dir *node) bool {
		v, _ := f.table.state(dir)
		return v.writable
	})
}

// lookupFailed answers a lookup that the masters did not: a name that was
// known goes on with its ticket while no master can be asked.
func (f *fsys) lookupFailed(path string, pid uint32, asked time.Time, known *client.Entry, err error, out *gofuse.EntryOut) gofuse.Status {
	kind := errs.KindOf(err)
	if kind == errs.NotFound {
		return f.nothing(out, path, pid, asked, time.Until(client.NotFoundUntil(err)))
	}
	if namecache.ServesStale(kind, known) {
		f.stand(out, known, time.Time{}, pid, outageTimeout)
		return gofuse.OK
	}
	return f.faults.status("lookup", path, err)
}

func (f *fsys) Forget(nodeID, count uint64) {
	f.overlays.takeBack(nodeID)
	f.table.forget(nodeID, count)
}

func (f *fsys) GetAttr(cancel <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	n := f.table.get(in.NodeId)
	if n == nil {
		return again
	}
	if in.Flags()&gofuse.FUSE_GETATTR_FH != 0 {
		if o, ok := f.files.get(in.Fh()); ok && o.opening.gone.Load() {
			return gofuse.Status(syscall.ESTALE)
		}
	}
	if n.dir {
		valid, status := f.checkDir(cancel, in.Pid, n)
		if status != gofuse.OK {
			return status
		}
		v, _ := f.table.state(n)
		if f.constant(n, v) {
			f.fillAttr(&out.Attr, n, v)
			out.SetTimeout(valid)
			return gofuse.OK
		}
	}
	ctx := f.req.context(cancel, in.Pid)
	defer ctx.end()
	valid, status := f.follow(ctx, n)
	if status != gofuse.OK {
		return status
	}
	v, _ := f.table.state(n)
	f.fillAttr(&out.Attr, n, v)
	if v.draft == nil {
		out.SetTimeout(f.table.attrTimeout(n, valid))
	}
	return gofuse.OK
}

// constant reports whether the attributes of a directory change only with an invalidation. Others
// are asked for as those of a file.
func (f *fsys) constant(n *node, v shown) bool {
	if n.id == rootID {
		return !f.look.writes
	}
	return v.mtime == packtime.NoStamp
}

// follow has a node that nobody has open show what its path has now, and returns
// how long its attributes are valid. The kernel asks only where it has no name to
// look up, or after an invalidation: for a file that is bind-mounted by itself, or that is open for long, and for
// the directory that a program works in.
func (f *fsys) follow(ctx context.Context, n *node) (valid time.Duration, status gofuse.Status) {
	if f.table.stays(n) {
		return fileTimeout, gofuse.OK
	}
	v, idle := f.table.state(n)
	switch {
	case v.shared:
		return 0, gofuse.OK
	case !idle:
		return attrGrace, gofuse.OK
	}
	// After the invalidation of a tree, one listing answers for all files of the directory.
	if a, known := f.entries.Peek(n.path()); known && n.path() != f.table.root.path() && f.entries.Overtaken(n.path(), &a) {
		f.entries.CountMiss(path.Dir(n.path()), time.Now())
	}
	e, asked, status := f.present(ctx, n.path())
	switch {
	case status != gofuse.OK && n.dir:
		return outageTimeout, gofuse.OK // with the time that it had
	case status != gofuse.OK:
		return 0, status
	case e != nil && e.Dir != n.dir && f.entries.Outdated(n.path(), n.dir, f.table.checkedAt(n)):
		return 0, again // the kernel still has the name
	case e == nil || e.Dir != n.dir:
		return 0, gofuse.ENOENT
	}
	f.table.turn(n, e, asked)
	return max(time.Until(e.ValidUntil), 0) + attrGrace, gofuse.OK
}

// fillEntry answers with a node that has been referred to. valid is how long
// the name may stand for it.
func (f *fsys) fillEntry(out *gofuse.EntryOut, n *node, v shown, valid time.Duration) {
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
		out.SetAttrTimeout(f.table.attrTimeout(n, valid+attrGrace))
	}
}

// Access is answered by the kernel itself (default_permissions); this is for
// the rest.
func (f *fsys) Access(_ <-chan struct{}, in *gofuse.AccessIn) gofuse.Status {
	if in.Mask&gofuse.W_OK != 0 {
		return gofuse.EROFS
	}
	return gofuse.OK
}

// StatFs tells of a file system that is full, as every read-only one is. How much
// the under-stores hold nobody knows; its size is what the workers can cache, and never
// nothing, for df leaves out what has no size. It must not wait for anybody, for it also
// tells a mount that lives from one that is dead.
func (f *fsys) StatFs(_ <-chan struct{}, _ *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	const unit = 4096
	*out = gofuse.StatfsOut{Bsize: unit, Frsize: unit, NameLen: 255, Blocks: uint64(max(f.client.CacheCapacity()/unit, 1))}
	return gofuse.OK
}

// end lets go of what the kernel left open when the mount was cut off.
func (f *fsys) end() {
	for _, d := range f.dirs.drain() {
		d.close()
	}
	for _, o := range f.files.drain() {
		f.release(o)
	}
	if f.unopened != nil {
		f.closeUnopened(f.unopened.idle(time.Now())...)
	}
	f.replies.close()
}

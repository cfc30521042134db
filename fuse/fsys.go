package fuse

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/siblings"
)

const (
	typeFile uint32 = syscall.S_IFREG
	typeDir  uint32 = syscall.S_IFDIR
	typeLink uint32 = syscall.S_IFLNK

	// maxName is the longest name that the kernel takes in a directory, in
	// bytes. Longer ones cannot be reached through the mount.
	maxName = 1024

	// dirTimeout is for attributes of directories that have no time: they change
	// only with a notice.
	dirTimeout = time.Hour
	// fileTimeout is for attributes of files that stay at their version until the kernel
	// is told otherwise.
	fileTimeout = time.Hour
	// attrGrace is how much longer attributes are valid than the name that they
	// came with, so that it alone is asked for.
	attrGrace = time.Second
	// knownPatience is how long the masters are asked about a name that can go
	// on without them.
	knownPatience = 3 * time.Second
	// openGrace lets the OPEN that follows a LOOKUP rely on its answer, when
	// answers may not be kept (freshness "always").
	openGrace = time.Second
	// outageTimeout is how long an entry lives that could not be confirmed,
	// since no master answered.
	outageTimeout = time.Second

	statBlock = 512     // unit of st_blocks
	ioSize    = 1 << 20 // preferred size of a read
)

// fsys answers the kernel's requests. Everything that is not answered here or
// in the files beside is "not implemented" by the embedded default.
type fsys struct {
	gofuse.RawFileSystem

	look     look
	client   Client
	table    *table
	entries  *entryCache
	absences absences
	drafts   draftSet
	numbers  inodeNumbers
	touched  touchedDirs
	// siblings lists directories whose names are asked for one by one.
	siblings *siblings.Counter
	// listedNodes is how many nodes there may be for listings to make more.
	listedNodes int
	listXattrs  bool
	// silentUntil is until when the masters are taken to be silent, for names
	// that can go on without them; a moment of the table's.
	silentUntil atomic.Int64

	pass    *passthrough
	backer  func(*gofuse.Server) backer
	spliced span // the reads that are, by their lengths

	ahead    *openAhead
	unopened *unopened // nil if the kernel tells of opens
	overlays overlays

	req     *requests
	files   handles[*openFile]
	heads   atomic.Int64 // bytes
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
		RawFileSystem: gofuse.NewDefaultRawFileSystem(),
		look:          l,
		client:        c,
		table:         t,
		pass:          newPassthrough(t, mode, log),
		entries:       newEntryCache(int64(cfg.EntryCache)),
		touched:       newTouchedDirs(),
		siblings:      siblings.New(),
		listedNodes:   cfg.ListedNodes,
		listXattrs:    cfg.ListXattrs,
		req:           req,
		faults:        newFaultLog(log),
		metrics:       m,
		log:           log,
	}
	f.entries.put(root, time.Now(), nil)
	f.ahead = newOpenAhead(c, f.entries)
	f.pass.fresh = f.ahead.note
	if cfg.NoOpen {
		f.unopened, t.fixed = newUnopened(), true
	}
	return f
}

// Init implements gofuse.RawFileSystem.
func (f *fsys) Init(s *gofuse.Server) {
	f.pass.begin(f.backer(s), s.KernelSettings().Flags64()&gofuse.CAP_PASSTHROUGH != 0)
}

func (f *fsys) String() string { return "millrace" }

// join returns the namespace path of a name in a directory.
func join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}

func validName(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= maxName
}

func (f *fsys) Lookup(cancel <-chan struct{}, header *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	parent := f.table.get(header.NodeId)
	switch {
	case parent == nil:
		return gofuse.Status(syscall.ESTALE)
	case !parent.dir:
		return gofuse.ENOTDIR
	case len(name) > maxName:
		return gofuse.Status(syscall.ENAMETOOLONG)
	case !validName(name):
		return gofuse.ENOENT
	}
	path, now := join(parent.path(), name), time.Now()
	if e, asked, until, absent, ok := f.entries.glance(path, now); ok {
		if absent {
			return f.nothing(out, path, header.Pid, asked, until.Sub(now))
		}
		f.stand(out, &e, asked, header.Pid, until.Sub(now))
		return gofuse.OK
	}
	a, known := f.entries.get(path)
	if !known {
		if until, ok := f.entries.absent(path, now); ok {
			return f.nothing(out, path, header.Pid, now, until.Sub(now))
		}
	}
	f.listSiblings(parent.path(), now)
	ctx := f.req.context(cancel, header.Pid)
	defer ctx.end()
	e, err := f.confirm(ctx, path, now, a.entry)
	if err != nil {
		return f.lookupFailed(path, header.Pid, now, a.entry, err, out)
	}
	f.stand(out, e, now, header.Pid, time.Until(e.ValidUntil))
	return gofuse.OK
}

// stand answers a lookup with the node that the name stands for. An overlay that
// asks gets the node which it holds.
func (f *fsys) stand(out *gofuse.EntryOut, e *client.Entry, asked time.Time, pid uint32, valid time.Duration) {
	n, v, others := f.table.refer(e, asked)
	if others && f.asksForOverlay(pid) {
		held := f.held(e.Path, pid)
		f.table.forget(n.id, 1)
		if n = held; !f.table.turn(n, e, asked) {
			valid = 0
		}
		v, _ = f.table.state(n)
	}
	f.fillEntry(out, n, v, f.believed(n, asked, valid))
}

// stat asks the masters and keeps the answer, also that nothing is there.
func (f *fsys) stat(ctx context.Context, path string, now time.Time, o client.StatOptions) (*client.Entry, error) {
	e, err := f.client.Stat(ctx, path, o)
	switch {
	case err == nil:
		f.entries.put(e, now, nil)
	case errs.KindOf(err) == errs.NotFound:
		f.entries.putAbsent(path, now, client.NotFoundUntil(err))
	}
	return e, err
}

// confirm is stat for a path of which known, if not nil, was said before. A
// name that can go on without the masters does not wait for them as long as
// others do, and while they are silent only one question in that time is sent.
func (f *fsys) confirm(ctx context.Context, path string, now time.Time, known *client.Entry) (*client.Entry, error) {
	o := client.StatOptions{WithTicket: true}
	if !outlives(errs.Unavailable, known) {
		return f.stat(ctx, path, now, o)
	}
	if int64(f.table.epoch.moment(now)) < f.silentUntil.Load() {
		return nil, errs.E(errs.Unavailable, "stat", path, errors.New("the masters were silent a moment ago"))
	}
	bound, cancel := context.WithTimeout(ctx, knownPatience)
	defer cancel()
	e, err := f.stat(bound, path, now, o)
	if err != nil && ctx.Err() == nil && outlives(errs.KindOf(err), known) {
		f.silentUntil.Store(int64(f.table.epoch.moment(time.Now().Add(knownPatience))))
	}
	return e, err
}

// nothing answers that a name does not exist; the kernel remembers it as long
// as that answer is valid. An overlay that asks gets the node which it holds, and will
// find nothing there.
func (f *fsys) nothing(out *gofuse.EntryOut, path string, pid uint32, asked time.Time, valid time.Duration) gofuse.Status {
	if f.table.has(path) && f.asksForOverlay(pid) {
		if n := f.held(path, pid); n != nil {
			v, _ := f.table.state(n)
			f.fillEntry(out, n, v, 0)
			out.SetAttrTimeout(0)
			return gofuse.OK
		}
	}
	if valid <= 0 || !f.absences.add(path, valid) || f.entries.outdated(path, false, asked) {
		return gofuse.ENOENT
	}
	out.NodeId = 0
	out.SetEntryTimeout(valid)
	return gofuse.OK
}

// lookupFailed answers a lookup that the masters did not: a name that was
// known goes on with its ticket while no master can be asked.
func (f *fsys) lookupFailed(path string, pid uint32, asked time.Time, known *client.Entry, err error, out *gofuse.EntryOut) gofuse.Status {
	kind := errs.KindOf(err)
	if kind == errs.NotFound {
		return f.nothing(out, path, pid, asked, time.Until(client.NotFoundUntil(err)))
	}
	if outlives(kind, known) {
		f.stand(out, known, time.Time{}, pid, outageTimeout)
		return gofuse.OK
	}
	return f.faults.status("lookup", path, err)
}

// outlives reports whether an entry may be used on when the masters failed to
// confirm it: not one whose answers must never be kept.
func outlives(kind errs.Kind, e *client.Entry) bool {
	switch kind {
	case errs.Unavailable, errs.NotLeader, errs.Timeout, errs.Throttled:
	default:
		return false
	}
	return e != nil && !e.ValidUntil.IsZero() && (e.Dir || ticketValid(e, time.Now()))
}

// ticketValid reports whether the entry can be opened without a master.
func ticketValid(e *client.Entry, now time.Time) bool {
	return e.Ticket != nil && (e.Ticket.Expiry.IsZero() || now.Before(e.Ticket.Expiry))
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
		out.SetTimeout(valid)
	}
	return gofuse.OK
}

// constant reports whether the attributes of a directory change only with a notice. Others
// are asked for as those of a file.
func (f *fsys) constant(n *node, v shown) bool {
	if n.id == rootID {
		return !f.look.writes
	}
	return v.mtime == noStamp
}

// follow has a node that nobody has open show what its path has now, and returns
// how long its attributes are valid. The kernel asks only where it has no name to
// look up, or after a notice: for a file that is bind-mounted by itself, or that is open for long, and for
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
	f.listAfterNotice(n.path()) //nolint:contextcheck // the listing outlives the request
	e, asked, status := f.present(ctx, n.path())
	switch {
	case status != gofuse.OK && n.dir:
		return outageTimeout, gofuse.OK // with the time that it had
	case status != gofuse.OK:
		return 0, status
	case e != nil && e.Dir != n.dir && f.entries.outdated(n.path(), n.dir, f.table.checkedAt(n)):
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
	case n.dir && v.mtime == noStamp:
		out.SetAttrTimeout(dirTimeout)
	case !v.shared:
		out.SetAttrTimeout(valid + attrGrace)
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

package fuse

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/errs"
)

// Passthrough: an open file whose bytes are all in a local file is handed to
// the kernel as that file, which then serves every read and mapping itself.
//
// The kernel has one backing file for a node, and refuses an open in one mode
// while the node is open in the other. So the first of the opens of a node
// that are there at the same time decides for all of them, and the last
// RELEASE, which the kernel sends after it left the mode, ends that. A file
// that is open in the copy mode for long when its local file is complete gets
// another node for the opens to come.

// reason is why an open went one way or the other; a metric's label.
type reason string

const (
	passedOn     reason = "complete"      // by passthrough: the file is wholly here
	switchedOff  reason = "switched_off"  // by the option
	notOffered   reason = "not_offered"   // by this kernel, to this process, or for this file system
	notCached    reason = "not_cached"    // not wholly, on this host
	noDescriptor reason = "no_descriptor" // the worker gives none, or nobody could be asked
	notAlone     reason = "not_alone"     // the local file holds more than this version
	openBefore   reason = "open_before"   // somebody has it open in the copy mode
	empty        reason = "empty"
	following    reason = "following" // a native file that is being written, or may be
	unasked      reason = "no_open"   // by the option: the kernel tells of no opens
)

// reasons are those of opens in the copy mode.
func reasons() []reason {
	return []reason{switchedOff, notOffered, notCached, noDescriptor, notAlone, openBefore, empty, following, unasked}
}

// backer is the kernel's side of passthrough.
type backer interface {
	RegisterBackingFd(m *gofuse.BackingMap) (int32, syscall.Errno)
	UnregisterBackingFd(id int32) syscall.Errno
	EntryNotify(parent uint64, name string) gofuse.Status
	InodeNotify(node uint64, off, length int64) gofuse.Status
}

func backerOf(s *gofuse.Server) backer { return s }

// passthrough decides how nodes are opened.
type passthrough struct {
	kernel backer // nil until the mount has begun
	table  *table
	log    *slog.Logger
	// off is why nothing is passed through; empty if it is.
	off atomic.Pointer[reason]

	// silentUntil is until when no descriptors are asked for, since a worker
	// did not answer; a moment of the table's.
	silentUntil atomic.Int64

	// relookups are the nodes whose names the kernel should look up again.
	relookups chan *node
}

// descriptorPause is how long no descriptor is asked for when a worker did not
// answer: one that hangs must not delay who wants what it may not even have.
const descriptorPause = time.Second

// maxRelookups bounds the names that wait to be looked up again. One that finds
// no room is noticed by a later open.
const maxRelookups = 256

func newPassthrough(t *table, mode string, log *slog.Logger) *passthrough {
	p := &passthrough{table: t, log: log, relookups: make(chan *node, maxRelookups)}
	why := notOffered // before begin
	if mode == PassthroughOff {
		why = switchedOff
	}
	p.off.Store(&why)
	return p
}

// begin says that the kernel's side is there, and whether it knows of
// passthrough.
func (p *passthrough) begin(k backer, offered bool) {
	p.kernel = k
	if *p.off.Load() == switchedOff {
		return
	}
	p.off.Store(nil)
	if !offered {
		p.disable(noPassthrough)
	}
}

// opening is how a node is open at one version, for as long as it is. It is
// guarded by the lock of the node's shard, but for what is constant.
type opening struct {
	entry   *client.Entry // what describes the version
	count   int
	backing int32      // 0 in the copy mode; constant once there is an open
	held    Descriptor // of the backing file
	asked   time.Time  // when a descriptor was asked for last, in the copy mode
	// closed is closed when nobody has the node open at the version any more;
	// nil if nobody waits for that.
	closed chan struct{}
	waited bool // in vain
	// lasting is set when the kernel has attributes that are valid while the node is open.
	lasting bool
	// draft is set while the node is a writing node. It counts as one open.
	draft *draft
	// source, if set, answers the READs in place of the files that were opened.
	source atomic.Pointer[source]
	// inode is what the object has become in a write-back tree; 0 if that is not known.
	inode atomic.Uint64

	// When the node had to go on to another version (oust), those who have it open
	// at the one before read no more, and those who open it now share no pages with
	// them.
	gone   atomic.Bool // the node went on
	lost   int         // opens of versions before
	direct bool        // there were such when this one began; constant
}

// joined returns the reason of an open beside those that o has.
func (o *opening) joined() reason {
	if o.backing != 0 {
		return passedOn
	}
	return openBefore
}

// enter counts an open of a node at the version of e and says how it is served:
// by the backing file that the result has, or in the copy mode for that reason.
// The result is nil if the node shows another version by now.
func (p *passthrough) enter(ctx context.Context, n *node, e *client.Entry, file File) (*opening, reason) {
	off := p.off.Load()
	switch o, same := p.join(n, e, off != nil); {
	case !same:
		return nil, ""
	case o == nil:
	case o.backing != 0:
		return o, passedOn
	case off != nil:
		return o, *off
	default:
		p.renew(ctx, n, e, file)
		return o, openBefore
	}
	d, why := p.descriptor(ctx, e, file, true) // who opens a small file reads it
	o, kept := p.decide(n, e, d, &why)
	if d != nil && !kept {
		_ = d.Close() // nothing was written
	}
	return o, why
}

// join counts an open of a node that is open already, in the mode that it has;
// with begin also one of a node that is not, in the copy mode. It returns nil
// if there is none, and same is false if the node shows another version.
func (p *passthrough) join(n *node, e *client.Entry, begin bool) (o *opening, same bool) {
	s := p.table.lock(n)
	defer s.mu.Unlock()
	if !n.is(e) {
		return nil, false
	}
	if n.opening == nil {
		if !begin {
			return nil, true
		}
		n.opening = &opening{}
	}
	n.opening.entry = e
	n.opening.count++
	return n.opening, true
}

// descriptor returns the local file of a version, if it can back a node. With
// fill, a small one that is not cached is fetched first.
func (p *passthrough) descriptor(ctx context.Context, e *client.Entry, file File, fill bool) (Descriptor, reason) {
	if e.Size == 0 {
		return nil, empty
	}
	d, err := p.ask(ctx, file, fill)
	switch kind := errs.KindOf(err); {
	case kind == errs.NotCached:
		return nil, notCached
	case err != nil:
		return nil, noDescriptor
	case !alone(d, e.Size):
		_ = d.Close() // nothing was written
		return nil, notAlone
	}
	return d, passedOn
}

// ask asks for the local file of an open file, unless a worker hangs.
func (p *passthrough) ask(ctx context.Context, file File, fill bool) (Descriptor, error) {
	if int64(p.table.epoch.Moment(time.Now())) < p.silentUntil.Load() {
		return nil, errs.E(errs.Unavailable, "", "", errors.New("a worker was silent a moment ago"))
	}
	d, err := file.Descriptor(ctx, fill)
	if err != nil && errs.KindOf(err) == errs.Timeout && ctx.Err() == nil {
		p.silentUntil.Store(int64(p.table.epoch.Moment(time.Now().Add(descriptorPause))))
	}
	return d, err
}

// alone reports whether a local file is a version and nothing else: the kernel
// shows all of it, from its start to its end.
func alone(d Descriptor, size int64) bool {
	base, length := d.Extent()
	var st unix.Stat_t
	return base == 0 && length == size && unix.Fstat(d.FD(), &st) == nil && st.Size == size
}

// decide counts an open of a node that was not open a moment ago. d is nil for
// the copy mode; it is kept if it backs the node from now on. The result is nil
// if the node shows another version than e's.
func (p *passthrough) decide(n *node, e *client.Entry, d Descriptor, why *reason) (o *opening, kept bool) {
	s := p.table.lock(n)
	defer s.mu.Unlock()
	if !n.is(e) {
		return nil, false
	}
	if o := n.opening; o != nil { // another was faster
		o.count++
		*why = o.joined()
		return o, false
	}
	o = &opening{entry: e, count: 1, asked: time.Now()}
	n.opening = o
	if d == nil {
		return o, false
	}
	if o.backing = p.register(d, why); o.backing == 0 {
		return o, false
	}
	o.held = d
	return o, true
}

// register gives a local file to the kernel; 0 if it does not take it.
func (p *passthrough) register(d Descriptor, why *reason) int32 {
	id, errno := p.kernel.RegisterBackingFd(&gofuse.BackingMap{Fd: int32(d.FD())})
	if errno == 0 {
		return id
	}
	cause := refusedFor(errno)
	if cause == "" { // it is about this one file
		p.log.Debug("register a backing file", slog.Any("error", errno))
		*why = noDescriptor
		return 0
	}
	*why = notOffered
	p.disable(cause, slog.Any("error", errno))
	return 0
}

// refusedFor says what it is about the kernel, this process or the cache that
// makes passthrough impossible; nothing if another file may do.
func refusedFor(errno syscall.Errno) string {
	switch errno {
	case unix.EPERM:
		return "FUSE passthrough needs CAP_SYS_ADMIN"
	case unix.EOPNOTSUPP, unix.ENOTTY, unix.EINVAL, unix.ENOSYS:
		return noPassthrough
	case unix.ELOOP:
		return "the cache directory is on a file system that is stacked on another"
	default:
		return ""
	}
}

const noPassthrough = "this kernel has no FUSE passthrough"

// disable ends passthrough for this mount, and says so once.
func (p *passthrough) disable(cause string, more ...any) {
	why := notOffered
	if p.off.CompareAndSwap(nil, &why) {
		p.log.With(more...).Info("cached files are not handed to the kernel, which would be faster: reads are copied", slog.String("cause", cause))
	}
}

// leave takes an open back.
func (p *passthrough) leave(n *node, o *opening) {
	s := p.table.lock(n)
	o.count--
	if o.count == 0 && o.closed != nil {
		close(o.closed)
		o.closed = nil
	}
	if o != n.opening {
		o = n.opening
		o.lost--
	}
	if o.count > 0 || o.lost > 0 {
		s.mu.Unlock()
		return
	}
	n.opening, n.retired = nil, false
	lasting := o.lasting
	if o.backing != 0 {
		// Keeping the ID registered would save two ioctls, but then files that are
		// recalled would have to be taken from the kernel's nodes, too.
		if errno := p.kernel.UnregisterBackingFd(o.backing); errno != 0 {
			p.log.Debug("unregister a backing file", slog.String("path", n.path()), slog.Any("error", errno))
		}
	}
	s.mu.Unlock()
	if lasting {
		p.dropAttr(n.id)
	}
	o.readFrom(nil)
	if o.held != nil {
		_ = o.held.Close() // nothing was written
	}
}

// renew sees to it that a node which is open in the copy mode gets a successor
// when its local file is complete, so that the opens to come are passed
// through. What is open, and an OPEN that the kernel has sent meanwhile, goes
// on in the copy mode.
func (p *passthrough) renew(ctx context.Context, n *node, e *client.Entry, file File) {
	if !p.mayAsk(n) {
		return
	}
	d, _ := p.descriptor(ctx, e, file, false)
	if d == nil {
		return
	}
	_ = d.Close() // it is asked for again
	select {
	case p.relookups <- n:
	default:
	}
}

// mayAsk reports whether it is time to look for the local file of a node that
// is open in the copy mode.
func (p *passthrough) mayAsk(n *node) bool {
	now := time.Now()
	s := p.table.lock(n)
	defer s.mu.Unlock()
	if o := n.opening; o == nil || o.backing != 0 || n.retired || now.Sub(o.asked) < localAgain {
		return false
	}
	n.opening.asked = now
	return true
}

// tellMoved has the kernel forget the size that a node had at the version before,
// and its pages from that offset on; none if it is negative.
func (p *passthrough) tellMoved(n *node, pages int64) {
	moves := n.moves.Load()
	if n.told.Load() == moves || p.kernel == nil {
		return
	}
	n.resizing.Store(resizeUnsent)
	_ = p.kernel.InodeNotify(n.id, pages, 0) // fails if the kernel has forgotten the node
	n.told.Store(moves)
}

// dropAttr has the kernel ask for a node's attributes when it needs them next.
func (p *passthrough) dropAttr(id uint64) {
	if p.kernel != nil {
		_ = p.kernel.InodeNotify(id, -1, 0) // fails if the kernel has forgotten the node
	}
}

// dropPages has the kernel drop all that it has of a node. It waits for the reads of those pages.
func (p *passthrough) dropPages(id uint64) {
	_ = p.kernel.InodeNotify(id, 0, 0) // fails if the kernel has forgotten the node
}

// run tells the kernel of names that it should look up again, until ctx ends.
// It has a goroutine of its own since the kernel takes the directory's lock
// for it, which one that waits for our answer may hold.
func (p *passthrough) run(ctx context.Context) {
	for {
		select {
		case n := <-p.relookups:
			p.replace(n)
		case <-ctx.Done():
			return
		}
	}
}

// replace makes the next lookup of a node's path find another node.
func (p *passthrough) replace(n *node) {
	if !p.table.retire(n) {
		return
	}
	parent, name, ok := p.table.parentOf(n)
	if !ok {
		return // the kernel has forgotten the directory, and the name with it
	}
	if status := p.kernel.EntryNotify(parent, name); status != gofuse.OK && !errors.Is(syscall.Errno(status), unix.ENOENT) {
		p.log.Debug("have a name looked up again", slog.String("path", n.path()), slog.Any("error", status))
	}
}

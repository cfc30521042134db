package pathfs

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
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/shared"
	"millrace/fuse/internal/treefs"
	"millrace/internal/ledger"
)

// The kernel has one backing file for a node, and refuses an open in one mode
// while the node is open in the other. So the first of the opens of a node
// that are there at the same time decides for all of them, and the last
// RELEASE, which the kernel sends after it left the mode, ends that. A file
// that is open in the copy mode for long when its local file is complete gets
// another node for the opens to come.

// openings decides how path nodes are opened.
type openings struct {
	*shared.State
	table *table
	trees *treefs.FS
	// relookups are the nodes whose names the kernel should look up again.
	relookups chan *node
}

// maxRelookups bounds the names that wait to be looked up again. One that finds
// no room is noticed by a later open.
const maxRelookups = 256

// opening is how a node is open at one version, for as long as it is. It is
// guarded by the lock of the node's shard, but for what is constant.
type opening struct {
	entry   *client.Entry // what describes the version
	count   int
	id      uint64 // in the ledger
	record  ledger.Slot
	backing openfile.Backing // constant once there is an open
	asked   time.Time        // when a descriptor was asked for last, in the copy mode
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
	// mirror is the handle by which that file is read; see treefs.FS.OpenMirror. It changes under the path lock.
	mirror atomic.Uint64

	// When the node had to go on to another version (oust), those who have it open
	// at the one before read no more, and those who open it now share no pages with
	// them.
	gone   atomic.Bool // the node went on
	lost   int         // opens of versions before
	direct bool        // there were such when this one began; constant
}

// joined returns the reason of an open beside those that o has.
func (o *opening) joined() openfile.Reason {
	if o.backing.IsSet() {
		return openfile.PassedOn
	}
	return openfile.OpenBefore
}

// enter counts an open of a node at the version of e and says how it is served:
// by the backing file that the result has, or in the copy mode for that reason.
// The result is nil if the node shows another version by now.
func (p *openings) enter(ctx context.Context, n *node, e *client.Entry, file openfile.File, mayPass bool) (*opening, openfile.Reason) {
	off := p.Files.Passthrough.Off()
	if off == "" && !mayPass {
		off = openfile.Following
	}
	switch o, same := p.join(n, e, off != ""); {
	case !same:
		return nil, ""
	case o == nil:
	case o.backing.IsSet():
		return o, openfile.PassedOn
	case off != "":
		return o, off
	default:
		p.renew(ctx, n, e, file)
		return o, openfile.OpenBefore
	}
	d, why := p.Files.Passthrough.Descriptor(ctx, e, file, true) // who opens a small file reads it
	o, kept := p.decide(n, e, d, &why)
	if d != nil && !kept {
		_ = d.Close() // nothing was written
	}
	return o, why
}

// join counts an open of a node that is open already, in the mode that it has;
// with begin also one of a node that is not, in the copy mode. It returns nil
// if there is none, and same is false if the node shows another version.
func (p *openings) join(n *node, e *client.Entry, begin bool) (o *opening, same bool) {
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

// decide counts an open of a node that was not open a moment ago. d is nil for
// the copy mode; it is kept if it backs the node from now on. The result is nil
// if the node shows another version than e's.
func (p *openings) decide(n *node, e *client.Entry, d openfile.Descriptor, why *openfile.Reason) (o *opening, kept bool) {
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
	o.backing = p.Files.Passthrough.Register(d, why)
	return o, o.backing.IsSet()
}

// leave takes an open back.
func (p *openings) leave(n *node, o *opening) {
	s := p.table.lock(n)
	if o.count--; o.count == 0 {
		p.Ledger.Erase(&o.record)
	}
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
	s.mu.Unlock()
	p.Files.Passthrough.Release(o.backing)
	if lasting {
		p.Kernel.DropAttr(n.id)
	}
	o.readFrom(nil)
	if fh := o.mirror.Load(); fh != 0 {
		p.trees.CloseMirror(fh, n.id)
	}
}

// renew sees to it that a node which is open in the copy mode gets a successor
// when its local file is complete, so that the opens to come are passed
// through. What is open, and an OPEN that the kernel has sent meanwhile, goes
// on in the copy mode.
func (p *openings) renew(ctx context.Context, n *node, e *client.Entry, file openfile.File) {
	if !p.mayAsk(n) {
		return
	}
	d, _ := p.Files.Passthrough.Descriptor(ctx, e, file, false)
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
func (p *openings) mayAsk(n *node) bool {
	now := time.Now()
	s := p.table.lock(n)
	defer s.mu.Unlock()
	if o := n.opening; o == nil || o.backing.IsSet() || n.retired || now.Sub(o.asked) < openfile.LocalRetry {
		return false
	}
	n.opening.asked = now
	return true
}

// tellMoved has the kernel forget the size that a node had at the version before,
// and its pages from that offset on; none if it is negative.
func (p *openings) tellMoved(n *node, pages int64) {
	moves := n.moves.Load()
	if n.told.Load() == moves {
		return
	}
	n.resizing.Store(resizeUnsent)
	_ = p.Kernel.InodeNotify(n.id, pages, 0) // fails if the kernel has forgotten the node
	n.told.Store(moves)
}

// run tells the kernel of names that it should look up again, until ctx ends.
// It has a goroutine of its own since the kernel takes the directory's lock
// for it, which one that waits for our answer may hold.
func (p *openings) run(ctx context.Context) {
	for {
		select {
		case n := <-p.relookups:
			p.Req.Gate.Do(func() { p.replace(n) })
		case <-ctx.Done():
			return
		}
	}
}

// replace makes the next lookup of a node's path find another node.
func (p *openings) replace(n *node) {
	if !p.table.retire(n) {
		return
	}
	parent, name, ok := p.table.parentOf(n)
	if !ok {
		return // the kernel has forgotten the directory, and the name with it
	}
	if status := p.Kernel.EntryNotify(parent, name); status != gofuse.OK && !errors.Is(syscall.Errno(status), unix.ENOENT) {
		p.Log.Debug("have a name looked up again", slog.String("path", n.path()), slog.Any("error", status))
	}
}

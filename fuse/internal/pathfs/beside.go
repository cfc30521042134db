package pathfs

import (
	"context"
	"time"

	"millrace/client"
)

// A node is opened at the version that there is now. Where others have it open at an
// old one, who opens the file by its name gets another node. But a file that is
// bind-mounted by itself has no name that the kernel could look up again, nor has a
// descriptor in /proc, and an overlay cannot take another node than it holds.
//
// The kernel has one size, one set of pages and one backing file for a node, so all
// who have it open must share a version. Most are about to close it, which is waited
// for. If they are not, who comes gets the old version, too, whole: programs may run
// from it. Only if not all of it is on this host, the node goes on to the new one, and
// the others get ESTALE.

// openBeside opens a node at the old version that others have open, if all of that is
// on this host. It returns nil if it is not.
func (f *FS) openBeside(ctx context.Context, n *node) *openFile {
	with, e := f.opens.current(n)
	if with == nil {
		return nil
	}
	o := f.newFile(n, nil, e.Size)
	o.opening = with
	if !with.backing.IsSet() && o.Size > 0 && with.source.Load() == nil && with.mirror.Load() == 0 {
		file, err := f.OpenEntry(ctx, e)
		if err != nil {
			return nil
		}
		if o.File = file; !f.Files.UseLocal(ctx, &o.Handle) {
			f.Files.CloseFile(&o.Handle)
			return nil
		}
	}
	if !f.opens.share(n, with) {
		f.Files.CloseFile(&o.Handle)
		return nil
	}
	return o
}

// closeTimeout is how long an OPEN waits for others to close what it cannot share
// with them.
const closeTimeout = 200 * time.Millisecond

// awaitClose waits so long for those who have a node open to close it, and reports
// whether they did. It does not wait again where that was in vain.
func (p *openings) awaitClose(ctx context.Context, n *node, most time.Duration) bool {
	s := p.table.lock(n)
	o := n.opening
	if n.idle() || o.waited {
		defer s.mu.Unlock()
		return n.idle()
	}
	if o.closed == nil {
		o.closed = make(chan struct{})
	}
	closed := o.closed
	s.mu.Unlock()
	timeout := time.NewTimer(most)
	defer timeout.Stop()
	select {
	case <-closed:
		return true
	case <-ctx.Done():
	case <-timeout.C:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o.waited = true
	return false
}

// current returns how a node is open, and at which version; nil if it is not.
func (p *openings) current(n *node) (*opening, *client.Entry) {
	s := p.table.lock(n)
	defer s.mu.Unlock()
	if n.idle() || n.draft() != nil {
		return nil, nil
	}
	return n.opening, n.opening.entry
}

// share counts an open of a node beside those that o has, and reports false if
// they are over.
func (p *openings) share(n *node, o *opening) bool {
	s := p.table.lock(n)
	defer s.mu.Unlock()
	if n.opening != o || o.count == 0 {
		return false
	}
	o.count++
	return true
}

// oust has a node show what e describes though others have it open for copying at
// the version before. The kernel has one size and one set of pages for a node, so
// they read no more from then on.
func (p *openings) oust(n *node, e *client.Entry, asked time.Time) {
	s := p.table.lock(n)
	defer s.mu.Unlock()
	o, checked := n.opening, p.table.epoch.Moment(asked)
	if n.is(e) || n.idle() || n.checked > checked || o.backing.IsSet() || o.source.Load() != nil || o.mirror.Load() != 0 {
		return // it has changed meanwhile
	}
	o.gone.Store(true)
	n.opening = &opening{lost: o.lost + o.count, direct: true}
	n.become(e, checked)
	p.table.recordOpeningLocked(n, o)
	p.table.record(n)
}

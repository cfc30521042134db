package pathfs

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

// No-open: a mount that answers OPEN once with ENOSYS hears of no open or
// close any more, for its life. What an OPEN would have made is then made by
// the first READ of a node, and kept for the next ones for a while.

const (
	// maxUnopened bounds the files that are kept for the READs to come, a
	// part of it in each shard.
	maxUnopened    = 1024
	unopenedShards = 16
	// unopenedIdle is how long one stays that nobody reads: as long as it
	// does, the worker cannot give the file's space to others.
	unopenedIdle = 5 * time.Second
)

// unopened are the files that are read without having been opened.
type unopened struct {
	shards  [unopenedShards]unopenedShard
	stale   stalePages
	telling chan struct{} // has an element for each goroutine of tellInRead
}

type unopenedShard struct {
	mu   sync.Mutex
	byID map[uint64]*nodeFile
	ends nodeFile // of a list: next is the one used last
	_    [32]byte
}

// nodeFile is what an OPEN of a node would have made.
type nodeFile struct {
	*openFile
	entry     *client.Entry // what describes the version
	unsettled bool          // the kernel is to keep no pages of it

	// Guarded by the shard's lock.
	users      int // READs under way
	used       time.Time
	prev, next *nodeFile // nil when it is out of the shard: its last user closes it
}

func newUnopened() *unopened {
	u := &unopened{
		stale:   stalePages{ids: make(map[uint64]struct{}), wake: make(chan struct{}, 1)},
		telling: make(chan struct{}, maxTelling),
	}
	for i := range u.shards {
		s := &u.shards[i]
		s.byID = make(map[uint64]*nodeFile)
		s.ends.prev, s.ends.next = &s.ends, &s.ends
	}
	return u
}

func (u *unopened) shardOf(id uint64) *unopenedShard {
	// The low bits of an ID are the shard of its path, and spread as well.
	return &u.shards[id%unopenedShards]
}

// use returns the file of a node for one READ, nil if there is none.
func (u *unopened) use(id uint64) *nodeFile {
	s := u.shardOf(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.byID[id]
	if o == nil {
		return nil
	}
	o.users++
	s.unlink(o)
	s.link(o)
	return o
}

// add keeps a file for the READs to come, and returns the one to use, which
// another may have brought meanwhile. What is not to be used is closed.
func (u *unopened) add(o *nodeFile) (*nodeFile, []*nodeFile) {
	s := u.shardOf(o.node.id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.byID[o.node.id]; other != nil {
		other.users++
		return other, []*nodeFile{o}
	}
	o.users = 1
	s.byID[o.node.id] = o
	s.link(o)
	if len(s.byID) <= maxUnopened/unopenedShards {
		return o, nil
	}
	if last := s.ends.prev; s.take(last) {
		return o, []*nodeFile{last}
	}
	return o, nil
}

// release ends a READ, and returns the file if it is to be closed.
func (u *unopened) release(o *nodeFile) *nodeFile {
	s := u.shardOf(o.node.id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.users--; o.users == 0 && o.next == nil {
		return o
	}
	o.used = time.Now()
	return nil
}

// drop forgets the file of a node, and returns it if it is to be closed.
func (u *unopened) drop(id uint64) *nodeFile {
	s := u.shardOf(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.byID[id]; o != nil && s.take(o) {
		return o
	}
	return nil
}

// idle takes out what nobody has read since a moment, and returns what is to
// be closed.
func (u *unopened) idle(since time.Time) (all []*nodeFile) {
	for i := range u.shards {
		s := &u.shards[i]
		s.mu.Lock()
		for o := s.ends.prev; o != &s.ends; {
			before := o.prev
			if o.users == 0 && !o.used.After(since) && s.take(o) {
				all = append(all, o)
			}
			o = before
		}
		s.mu.Unlock()
	}
	return all
}

func (u *unopened) len() int {
	n := 0
	for i := range u.shards {
		s := &u.shards[i]
		s.mu.Lock()
		n += len(s.byID)
		s.mu.Unlock()
	}
	return n
}

func (s *unopenedShard) link(o *nodeFile) {
	o.prev, o.next = &s.ends, s.ends.next
	o.prev.next, o.next.prev = o, o
}

func (s *unopenedShard) unlink(o *nodeFile) {
	o.prev.next, o.next.prev = o.next, o.prev
	o.prev, o.next = nil, nil
}

// take takes a file out, and reports whether nobody uses it.
func (s *unopenedShard) take(o *nodeFile) bool {
	delete(s.byID, o.node.id)
	s.unlink(o)
	return o.users == 0
}

// fileOf returns the file of a node for one READ, which Done ends. Until
// anybody has read the node's version, each READ counts as an open, which first is: the
// node must not go on to another version while the kernel may get pages of this one. So
// unopened has no other file of a node than of its version: who leaves without having
// read anything takes it out before.
func (f *FS) fileOf(cancel <-chan struct{}, in *gofuse.ReadIn) (o *nodeFile, first *opening, status gofuse.Status) {
	n := f.table.get(in.NodeId)
	switch {
	case n == nil:
		f.closeUnopened(f.unopened.drop(in.NodeId))
		return nil, nil, gofuse.Status(syscall.ESTALE)
	case n.dir:
		return nil, nil, gofuse.EISDIR
	}
	switch tried := n.tried.Load(); { // before the file is taken: from then on the version stays
	case n.superseded.Load():
		if tried {
			f.closeUnopened(f.unopened.drop(n.id))
			return nil, nil, f.replaced(n)
		}
	default:
		o := f.unopened.use(n.id)
		if o == nil {
			break
		}
		f.tellMoves(n)
		if tried {
			return o, nil, gofuse.OK
		}
		if first, _ := f.opens.join(n, o.entry, true); first != nil {
			return o, first, gofuse.OK
		}
		o.Done()
	}
	ctx := f.Req.Context(cancel, in.Pid)
	defer ctx.End()
	o, first, status = f.openUntold(ctx, n)
	if status != gofuse.OK {
		return nil, nil, status
	}
	f.Files.CountOpen(false, openfile.Unasked)
	o, others := f.unopened.add(o)
	f.closeUnopened(others...)
	return o, first, gofuse.OK
}

// replaced is the answer to a READ of a node that has to stay at its version.
func (f *FS) replaced(n *node) gofuse.Status {
	return f.Faults.Status("read", n.path(), errs.E(errs.Stale, "", "", errors.New("the object was replaced since it was opened")))
}

// firstTimeout is how long a READ that needs another version than others are reading
// waits for them: they may find that theirs is gone, too.
const firstTimeout = 10 * time.Second

// openUntold opens the version that the node's path has now, if it is the node's, or if
// nobody has read the node at another, nor does so now. It counts an open of the node.
func (f *FS) openUntold(ctx context.Context, n *node) (*nodeFile, *opening, gofuse.Status) {
	for range openTries {
		e, asked, status := f.present(ctx, n.path())
		switch {
		case status != gofuse.OK:
			return nil, nil, status
		case e == nil || e.Dir:
			return nil, nil, gofuse.ENOENT
		}
		switch ok, shorter := f.table.turnInRead(n, e, asked); {
		case shorter:
			f.tellInRead(func() { f.Kernel.DropAttr(n.id) })
			return nil, nil, f.replaced(n)
		case ok:
		case n.tried.Load() || !f.opens.awaitClose(ctx, n, firstTimeout):
			return nil, nil, f.replaced(n)
		default:
			continue
		}
		first, _ := f.opens.join(n, e, true)
		if first == nil {
			continue // it went on meanwhile
		}
		f.tellMoves(n)
		file, err := f.OpenEntry(ctx, e)
		if err != nil {
			f.opens.leave(n, first)
			if errs.KindOf(err) == errs.Stale {
				f.Entries.Drop(n.path())
			}
			return nil, nil, f.Faults.Status("open", n.path(), err)
		}
		o := &nodeFile{openFile: f.newFile(n, file, e.Size), entry: e, unsettled: n.mayHaveOtherPages(e.Ticket)}
		return o, first, gofuse.OK
	}
	return nil, nil, f.replaced(n)
}

// tellMoves has the kernel forget the size of a version before, unless it did.
func (f *FS) tellMoves(n *node) {
	if n.told.Load() != n.moves.Load() {
		f.tellInRead(func() { f.opens.tellMoved(n, -1) }) // the pages that this READ is for are locked
	}
}

const (
	// maxTelling bounds the notifications of tellInRead that wait for the kernel.
	maxTelling = 16
	// tellTimeout is how long a READ waits for its notification, which nearly always
	// takes the kernel a few microseconds.
	tellTimeout = 100 * time.Millisecond
)

// tellInRead tells the kernel something about a node while a READ of it is under way.
// The kernel may be giving up the inode at that moment, which a notification about it waits
// for. Where it is not told of opens, some kernels (6.9 and later, until they were
// mended) do so while they still read ahead, and wait for the READ: so that must not
// wait for the notification for long. What finds too many waiting is told by a later READ.
func (f *FS) tellInRead(tell func()) {
	timeout := time.NewTimer(tellTimeout)
	defer timeout.Stop()
	select {
	case f.unopened.telling <- struct{}{}:
	case <-timeout.C:
		return
	}
	told := make(chan struct{})
	f.Req.FollowUp(func() {
		defer func() { <-f.unopened.telling }()
		defer close(told)
		tell()
	})
	select {
	case <-told:
	case <-timeout.C:
	}
}

// ReadUnopened is Read of a node that was not opened. The first READ of a version
// that is gone finds the next one.
func (f *FS) ReadUnopened(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	res, status, tried := f.readOnce(cancel, in, buf)
	if status == gofuse.Status(syscall.ESTALE) && !tried {
		res, status, _ = f.readOnce(cancel, in, buf)
	}
	return res, status
}

// readOnce also reports whether anybody has read the node at its version.
func (f *FS) readOnce(cancel <-chan struct{}, in *gofuse.ReadIn, buf []byte) (res gofuse.ReadResult, status gofuse.Status, tried bool) {
	o, first, status := f.fileOf(cancel, in)
	if status != gofuse.OK {
		return nil, status, true
	}
	n := o.node
	res, status = f.Files.Read(cancel, in, buf, &o.Handle)
	if status == gofuse.OK && first != nil {
		n.tried.Store(true)
		f.table.recordNode(n)
	}
	tried = n.tried.Load()
	if status == gofuse.Status(syscall.ESTALE) || status != gofuse.OK && !tried {
		f.closeUnopened(f.unopened.drop(n.id)) // the next READ looks anew
	}
	if first != nil {
		f.opens.leave(n, first)
	}
	if o.unsettled {
		f.unopened.stale.add(n.id)
	}
	openfile.AfterReply(res, o)
	return res, status, tried
}

// Done ends a READ.
func (o *nodeFile) Done() { o.fs.closeUnopened(o.fs.unopened.release(o)) }

func (f *FS) closeUnopened(all ...*nodeFile) {
	for _, o := range all {
		if o != nil {
			f.Files.CloseFile(&o.Handle)
		}
	}
}

// runUnopened closes what nobody reads, and has the kernel drop the pages of
// what may still change, until ctx ends.
func (f *FS) runUnopened(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case now := <-ticker.C:
			f.closeUnopened(f.unopened.idle(now.Add(-unopenedIdle))...)
		case <-f.unopened.stale.wake:
			for _, id := range f.unopened.stale.take() {
				f.Req.Gate.Do(func() { f.Kernel.DropPages(id) })
			}
		case <-ctx.Done():
			return
		}
	}
}

// stalePages are nodes of which the kernel is to drop the pages: those of
// versions that may still change. It is told behind the READ that brought
// them, from a goroutine of its own, for it waits for pages that are being
// read. There are at most as many as the kernel has nodes.
type stalePages struct {
	wake chan struct{}

	mu  sync.Mutex
	ids map[uint64]struct{}
}

func (p *stalePages) add(id uint64) {
	p.mu.Lock()
	p.ids[id] = struct{}{}
	p.mu.Unlock()
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *stalePages) take() []uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make([]uint64, 0, len(p.ids))
	for id := range p.ids {
		all = append(all, id)
	}
	clear(p.ids)
	return all
}

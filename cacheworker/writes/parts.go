package writes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	partsAtOnce = 8 // of one draft
	// partGrace is how long the requests of a canceled upload may take to end by themselves.
	partGrace = 5 * time.Second
)

var errNoParts = errs.E(errs.Unsupported, "", "", errors.New("no parts are sent before the commit"))

// part is one that was, or is being, sent.
type part struct {
	number  int
	e       block.Extent
	receipt string // empty until it is sent
	changed bool   // since it began to be read
}

// parts is the upload of one draft in parts. A part is sent when it is first written whole,
// and again by the commit if it has changed since.
type parts struct {
	d       *draft
	senders sync.WaitGroup

	beginning sync.Mutex
	upload    ufs.Upload // its ID is empty while there is none
	mount     uint64

	stored atomic.Int64 // counts the parts that the under-store has taken

	mu        sync.Mutex
	layout    layout
	known     map[int]*part
	queue     []*part
	sent      []*part // before the commit, and not freed
	sending   int
	off       bool  // the rest is left to the commit, which reports what is wrong
	end       int64 // of the last write
	rewritten bool  // a write began before the end of the one before it
}

// wrote is told of each write when it is done.
func (p *parts) wrote(r request, e block.Extent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rewritten, p.end = p.rewritten || e.Offset < p.end, e.End()
	for off := e.Offset; off < e.End(); {
		number, whole := p.layout.partAt(off)
		off = whole.End()
		if x := p.known[number]; x != nil {
			x.changed = true
		} else {
			p.offer(r, number, whole)
		}
	}
	p.startSender(r)
}

// offer queues a part if it is written whole. mu is held.
func (p *parts) offer(r request, number int, e block.Extent) {
	if !p.off && !r.GetHold() && number <= maxParts && p.d.file.Written(e) {
		p.queue = append(p.queue, p.enter(number, e))
	}
}

// startSender starts one more, if there is work for it. mu is held.
func (p *parts) startSender(r request) {
	if len(p.queue) == 0 || p.off || p.sending == partsAtOnce {
		return
	}
	p.sending++
	p.senders.Add(1)
	c := &content{file: p.d.file}
	if !p.d.s.start(func() { p.sendQueued(r, c) }) {
		p.senders.Done()
	}
}

// adopt goes on with an earlier upload, which has parts that the disk has not.
func (p *parts) adopt(mount uint64, u ufs.Upload, freed []durable.Freed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.use(mount, u)
	for _, f := range freed {
		number, _ := p.layout.partAt(f.Offset)
		p.enter(number, f.Extent).receipt = f.Receipt
	}
}

// resume sends the parts that the last run has left on the disk, so that they can be freed.
func (p *parts) resume(r request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for off, size := int64(0), p.d.file.State().Size; off < size; {
		number, whole := p.layout.partAt(off)
		if off = whole.End(); p.known[number] == nil {
			p.offer(r, number, whole)
			p.startSender(r)
		}
	}
}

// use makes u the upload. mu is held.
func (p *parts) use(mount uint64, u ufs.Upload) {
	p.upload, p.mount = u, mount
	if u.EqualParts && p.layout == 0 {
		p.layout = smallPart
	}
}

// enter makes a part known. mu is held.
func (p *parts) enter(number int, e block.Extent) *part {
	if p.known == nil {
		p.known = make(map[int]*part)
	}
	p.known[number] = &part{number: number, e: e}
	return p.known[number]
}

// cut is told of each truncation when it is done.
func (p *parts) cut(size int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end = min(p.end, size)
	for _, x := range p.known {
		x.changed = x.changed || x.e.End() > size
	}
}

// sendQueued sends parts until there is none, or the under-store has been away for too long.
// Then the next write tries again.
func (p *parts) sendQueued(r request, c *content) {
	defer p.senders.Done()
	p.mu.Lock()
	defer p.mu.Unlock()
	for away := false; len(p.queue) > 0 && !p.off && !away; {
		x := p.queue[0]
		p.queue, x.changed = p.queue[1:], false
		p.mu.Unlock()
		err := p.sendEarly(p.d.life, r, c, x)
		p.mu.Lock()
		switch away = p.d.transient(r, err); {
		case away:
			p.queue = append(p.queue, x)
		case err == nil:
			p.sent = append(p.sent, x)
		case !x.changed && !p.off:
			p.off = true
			if !errors.Is(err, errNoParts) {
				p.d.uploadErr.Store(&err)
			}
		}
	}
	p.sending--
}

func (p *parts) sendEarly(ctx context.Context, r request, c *content, x *part) error {
	return p.d.retry(ctx, r, func() error {
		p.mu.Lock()
		off := p.off
		p.mu.Unlock()
		if off {
			return errNoParts
		}
		return p.d.s.withStore(ctx, r.to.Mount.GetId(), func(s store) error { return p.send(ctx, s, r, c, x) })
	})
}

// begin returns the upload, which is begun if there is none.
func (p *parts) begin(ctx context.Context, s store, r request, c *content) (ufs.Upload, error) {
	p.beginning.Lock()
	defer p.beginning.Unlock()
	switch {
	case s.parts == nil:
		return ufs.Upload{}, errNoParts
	case p.upload.ID != "":
		return p.upload, nil
	}
	p.d.tidy(ctx)
	u, err := s.parts.Begin(ctx, r.version())
	if err != nil {
		return u, err
	}
	p.mu.Lock()
	p.use(r.to.Mount.GetId(), u)
	p.mu.Unlock()
	if c.tail != nil {
		c = c.tail
	}
	if c.file == nil || p.d.revived != nil { // if the worker dies, the leader's sweep finds the upload
		return u, nil
	}
	return u, c.file.SetNote(noteOf(r, u).bytes())
}

// send sends a part, or has it copied from the base version.
func (p *parts) send(ctx context.Context, s store, r request, c *content, x *part) error {
	if err := p.d.goOn(); err != nil {
		return err
	}
	draining, cancel := p.draining(ctx)
	defer cancel()
	u, err := p.begin(draining, s, r, c)
	if err != nil {
		return err
	}
	return p.d.inTurn(ctx, s, func() error {
		receipt, err := "", error(errs.Unsupported)
		if c.unchanged(x.e) {
			p.d.finishing(x.e.Length)
			receipt, err = s.parts.CopyPart(draining, u, x.number, ufs.Object{Path: r.to.Path, Tag: string(r.GetTag()), Length: r.GetBaseLength()}, x.e)
		}
		if errors.Is(err, errs.Unsupported) {
			receipt, err = s.parts.PutPart(draining, u, x.number, p.d.body(draining, r, c, x.e), x.e.Length)
		}
		if err == nil {
			x.receipt = receipt
			p.stored.Add(1)
		}
		return err
	})
}

// draining returns a context that ends partGrace after ctx. The server may carry out a request
// that was cut off after the abort of its upload, and then keeps the upload. Neither an upload
// that is stuck nor a worker that stops is waited for.
func (p *parts) draining(ctx context.Context) (context.Context, context.CancelFunc) {
	draining, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if stuck := p.d.committing.Load() && p.d.stalls.passed(); !stuck && !errors.Is(p.d.givenUp(), errStopping) {
			_ = wait.For(draining, partGrace)
		}
		cancel()
	})
	return draining, func() {
		stop()
		cancel()
	}
}

// complete sends what is missing, and completes the upload. Nothing is written any more.
func (p *parts) complete(ctx context.Context, s store, r request, c *content, over string) (ufs.Info, error) {
	p.stop()
	if p.upload.Draft.Path != r.to.Path || p.mount != r.to.Mount.GetId() || c.pieces != nil && !r.GetHold() || !p.layout.holds(c.size) {
		p.abort(ctx) // what was sent early is not of this file
	}
	if len(p.known) == 0 {
		p.layout = evenLayout(c.size)
	}
	var all []*part
	layout := p.layout
	g, failed := errgroup.WithContext(ctx) // which cuts off no part that is under way
	g.SetLimit(partsAtOnce)
	for off := int64(0); off < c.size && failed.Err() == nil; {
		number, e := layout.partAt(off)
		e.Length, off = min(e.Length, c.size-off), e.End()
		x := p.known[number]
		if x == nil || x.receipt == "" || x.changed || x.e != e {
			x = p.enter(number, e)
			g.Go(func() error { return p.send(ctx, s, r, c, x) })
		}
		all = append(all, x)
	}
	if err := errors.Join(g.Wait(), p.d.goOn()); err != nil {
		return ufs.Info{}, err
	}
	receipts := make([]string, len(all))
	for i, x := range all {
		receipts[i] = x.receipt
	}
	p.d.finishing(c.size)
	info, err := s.parts.Complete(ctx, p.upload, over, receipts, c.size)
	if err == nil {
		p.upload = ufs.Upload{}
	}
	return info, err
}

// stop sends no more parts, and waits for those under way. Nothing is written any more.
func (p *parts) stop() {
	p.mu.Lock()
	p.off = true
	p.mu.Unlock()
	p.senders.Wait()
}

// abort gives the upload up. Nothing is written any more.
func (p *parts) abort(ctx context.Context) {
	p.stop()
	if p.upload.ID != "" {
		p.d.s.abandon(ctx, p.mount, p.upload)
	}
	p.upload, p.known = ufs.Upload{}, nil
}

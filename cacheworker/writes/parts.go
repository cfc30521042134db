package writes

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/ufs"
)

var errNoParts = errs.E(errs.Unsupported, "", "", errors.New("no parts are sent before the commit"))

// part is one that was, or is being, sent.
type part struct {
	number   int
	e        block.Extent
	receipt  string // empty until it is sent
	changed  bool   // since it began to be read
	underWay bool   // before the commit
}

// parts is the upload of one draft in parts. A part is sent when it is first written whole,
// and again by the commit if it has changed since.
type parts struct {
	d       *draft
	senders sync.WaitGroup

	beginning sync.Mutex
	upload    ufs.Upload // its ID is empty while there is none
	mount     uint64

	mu        sync.Mutex
	layout    sender.Layout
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
		number, whole := p.layout.PartAt(off)
		off = whole.End()
		if x := p.known[number]; x != nil {
			x.changed = true
		} else {
			p.offer(r, number, whole)
		}
	}
	p.startSenders(r, &content{file: p.d.file})
}

// singlePut reports whether the file is to be sent in one request, whatever its size.
func (d *draft) singlePut(r request) bool { return r.GetSinglePut() && !d.inParts.Load() }

// offer queues a part if it is written whole. mu is held.
func (p *parts) offer(r request, number int, e block.Extent) {
	if !p.off && !r.GetHold() && !p.d.singlePut(r) && number <= sender.MaxParts && p.d.file.Written(e) {
		p.queue = append(p.queue, p.enter(number, e))
	}
}

// startSenders starts as many as there is work and room in the window for. mu is held.
func (p *parts) startSenders(r request, c *content) {
	if len(p.queue) == 0 || p.off {
		return
	}
	for window := p.d.s.sender.Window(r.to.Mount.GetId()); len(p.queue) > 0 && p.sending < window; {
		x := p.queue[0]
		p.senders.Add(1)
		if !p.d.s.start(func() { p.sendQueued(r, c, x) }) {
			p.senders.Done()
			return
		}
		p.queue, x.underWay = p.queue[1:], true
		p.sending++
	}
}

// adopt goes on with an earlier upload, which has parts that the disk has not.
func (p *parts) adopt(mount uint64, u ufs.Upload, freed []durable.Freed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.use(mount, u)
	for _, f := range freed {
		number, _ := p.layout.PartAt(f.Offset)
		p.enter(number, f.Extent).receipt = f.Receipt
	}
}

// resume sends the parts that are on the disk and were not sent, so that they can be freed.
func (p *parts) resume(r request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for off, size := int64(0), p.d.file.State().Size; off < size; {
		number, whole := p.layout.PartAt(off)
		if off = whole.End(); p.known[number] == nil {
			p.offer(r, number, whole)
			p.startSenders(r, &content{file: p.d.file})
		}
	}
}

// use makes u the upload. mu is held.
func (p *parts) use(mount uint64, u ufs.Upload) {
	p.upload, p.mount = u, mount
	if u.EqualParts && p.layout == 0 {
		p.layout = sender.SmallPart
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

// sendQueued sends a part, and starts the next ones unless the under-store has been away for too
// long. Then the next write tries again.
func (p *parts) sendQueued(r request, c *content, x *part) {
	defer p.senders.Done()
	err := p.sendEarly(p.d.life, r, c, x)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sending--
	x.underWay = false
	switch {
	case p.d.transient(r, err):
		p.queue = append(p.queue, x)
		return
	case err == nil:
		p.sent = append(p.sent, x)
	case !x.changed && !p.off:
		p.off = true
		if !errors.Is(err, errNoParts) {
			p.d.transfer.Failed(err)
		}
	}
	p.startSenders(r, c)
}

func (p *parts) sendEarly(ctx context.Context, r request, c *content, x *part) error {
	return p.d.retry(ctx, r, func() error {
		if !p.take(x) {
			return errNoParts
		}
		return p.d.s.withStore(ctx, r.to.Mount.GetId(), func(s store) error { return p.send(ctx, s, r, c, x) })
	})
}

// take reports whether a part is still to be sent, and notes that it is read anew.
func (p *parts) take(x *part) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if x.underWay && p.off {
		return false
	}
	x.changed = false
	return true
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
	draining, cancel := sender.Draining(ctx)
	defer cancel()
	u, err := p.begin(draining, s, r, c)
	if err != nil {
		return err
	}
	return p.d.inTurn(ctx, s, x.e.Length, sender.PartOfFile, func() error {
		if !p.take(x) { // the turn may have been long in coming
			return errNoParts
		}
		receipt, err := "", error(errs.Unsupported)
		if c.unchanged(x.e) {
			p.d.transfer.Finishing(x.e.Length)
			receipt, err = s.parts.CopyPart(draining, u, x.number, ufs.Object{Path: r.to.Path, Tag: string(r.GetTag()), Length: r.GetBaseLength()}, x.e)
		}
		if errors.Is(err, errs.Unsupported) {
			receipt, err = s.parts.PutPart(draining, u, x.number, p.d.body(draining, r, c, x.e), x.e.Length)
		}
		if err == nil {
			x.receipt = receipt
		}
		return err
	})
}

// complete sends what is missing, and completes the upload. Nothing is written any more.
func (p *parts) complete(ctx context.Context, s store, r request, c *content, over string) (ufs.Info, error) {
	p.mu.Lock()
	p.off = true
	fits := p.fits(r, c)
	p.mu.Unlock()
	var err error
	if fits { // the parts under way are not waited for, or the link would drain
		_, err = p.sendMissing(ctx, s, r, c)
	}
	if p.stop(); err != nil {
		return ufs.Info{}, err
	}
	if !p.fits(r, c) {
		p.abort(ctx)
	}
	if len(p.known) == 0 {
		p.layout = sender.Even(c.size, sender.SmallPart)
	}
	all, err := p.sendMissing(ctx, s, r, c)
	if err != nil {
		return ufs.Info{}, err
	}
	receipts := make([]string, len(all))
	for i, x := range all {
		receipts[i] = x.receipt
	}
	p.d.transfer.Finishing(c.size)
	info, err := s.parts.Complete(ctx, p.upload, over, receipts, c.size)
	if err == nil {
		p.upload = ufs.Upload{}
	}
	return info, err
}

// fits reports whether there is an upload, and what was sent early is of this file.
func (p *parts) fits(r request, c *content) bool {
	return p.upload.Draft.Path == r.to.Path && p.mount == r.to.Mount.GetId() &&
		(c.pieces == nil || r.GetHold()) && p.layout.Holds(c.size)
}

// sendMissing sends the parts that the under-store lacks and that are not under way. It returns
// all parts of the file.
func (p *parts) sendMissing(ctx context.Context, s store, r request, c *content) (all []*part, _ error) {
	err := p.d.s.sender.Run(ctx, s.mount, func(yield func(sender.Task) bool) {
		for number, e := range p.layout.Parts(c.size) {
			p.mu.Lock()
			x := p.known[number]
			missing := x == nil || !x.underWay && (x.receipt == "" || x.changed || x.e != e)
			if missing {
				x = p.enter(number, e)
			}
			p.mu.Unlock()
			if all = append(all, x); missing && !yield(func(context.Context) error { return p.send(ctx, s, r, c, x) }) {
				return
			}
		}
	})
	return all, cmp.Or(err, p.d.goOn())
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

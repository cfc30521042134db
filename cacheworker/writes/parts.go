package writes

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// The size of a file is not known while it is written, and an upload has at most 10,000
// parts. So parts grow: the small ones reach to 62.5 GiB, the medium ones to 437.5 GiB, and
// the large ones beyond block.MaxWritten.
const (
	smallPart, smallParts   = 16 << 20, 4000
	mediumPart, mediumParts = 128 << 20, 3000
	largePart               = 1280 << 20

	smallEnd  = smallPart * smallParts
	mediumEnd = smallEnd + mediumPart*mediumParts

	partsAtOnce = 8 // of one draft
)

// partAt returns the number and the extent of the part that has the byte at off.
func partAt(off int64) (int, block.Extent) {
	first, from, size := 1, int64(0), int64(smallPart)
	switch {
	case off >= mediumEnd:
		first, from, size = 1+smallParts+mediumParts, mediumEnd, largePart
	case off >= smallEnd:
		first, from, size = 1+smallParts, smallEnd, mediumPart
	}
	i := (off - from) / size
	return first + int(i), block.Extent{Offset: from + i*size, Length: size}
}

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

	mu      sync.Mutex
	known   map[int]*part
	queue   []*part
	sending int
	off     bool // the rest is left to the commit, which reports what is wrong
}

// wrote is told of each write when it is done.
func (p *parts) wrote(r request, e block.Extent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for off := e.Offset; off < e.End(); {
		number, whole := partAt(off)
		off = whole.End()
		if x := p.known[number]; x != nil {
			x.changed = true
		} else if !p.off && !r.GetHold() && p.d.file.Written(whole) {
			p.queue = append(p.queue, p.enter(number, whole))
		}
	}
	if len(p.queue) > 0 && !p.off && p.sending < partsAtOnce {
		p.sending++
		p.senders.Add(1)
		c := &content{file: p.d.file}
		if !p.d.s.start(func() { p.sendQueued(r, c) }) {
			p.senders.Done()
		}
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
	for _, x := range p.known {
		x.changed = x.changed || x.e.End() > size
	}
}

func (p *parts) sendQueued(r request, c *content) {
	defer p.senders.Done()
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.queue) > 0 && !p.off {
		x := p.queue[0]
		p.queue, x.changed = p.queue[1:], false
		p.mu.Unlock()
		err := p.d.s.withStore(p.d.life, r.to.Mount.GetId(), func(s store) error { return p.send(p.d.life, s, r, c, x) })
		p.mu.Lock()
		p.off = p.off || err != nil && !x.changed
	}
	p.sending--
}

// begin returns the upload, which is begun if there is none.
func (p *parts) begin(ctx context.Context, s store, r request, c *content) (ufs.Upload, error) {
	p.beginning.Lock()
	defer p.beginning.Unlock()
	switch {
	case s.parts == nil:
		return ufs.Upload{}, errs.Unsupported
	case p.upload.ID != "":
		return p.upload, nil
	}
	p.d.tidy(ctx)
	u, err := s.parts.Begin(ctx, r.version())
	if err != nil {
		return u, err
	}
	p.upload, p.mount = u, r.to.Mount.GetId()
	return u, c.file.SetNote(noteOf(r.to, u.ID))
}

// send sends a part, or has it copied from the base version.
func (p *parts) send(ctx context.Context, s store, r request, c *content, x *part) error {
	u, err := p.begin(ctx, s, r, c)
	if err != nil {
		return err
	}
	return p.d.inTurn(ctx, s, func() error {
		receipt, err := "", error(errs.Unsupported)
		if c.plain() && c.file.Unchanged(x.e) {
			p.d.finishing(x.e.Length)
			receipt, err = s.parts.CopyPart(ctx, u, x.number, ufs.Object{Path: r.to.Path, Tag: string(r.GetTag()), Length: r.GetBaseLength()}, x.e)
		}
		if errors.Is(err, errs.Unsupported) {
			receipt, err = s.parts.PutPart(ctx, u, x.number, p.d.body(r, c, x.e), x.e.Length)
		}
		if err == nil {
			x.receipt = receipt
		}
		return err
	})
}

// complete sends what is missing, and completes the upload. Nothing is written any more.
func (p *parts) complete(ctx context.Context, s store, r request, c *content, over string) (ufs.Info, error) {
	p.senders.Wait()
	if p.upload.Draft.Path != r.to.Path || p.mount != r.to.Mount.GetId() || !c.plain() && !r.GetHold() {
		p.abort(ctx) // what was sent early is not of this file
	}
	var all []*part
	g, together := errgroup.WithContext(ctx)
	g.SetLimit(partsAtOnce)
	for off := int64(0); off < c.size && together.Err() == nil; {
		number, e := partAt(off)
		e.Length, off = min(e.Length, c.size-off), e.End()
		x := p.known[number]
		if x == nil || x.receipt == "" || x.changed || x.e != e {
			x = p.enter(number, e)
			g.Go(func() error { return p.send(together, s, r, c, x) })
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
	p.senders.Wait()
	if p.upload.ID != "" {
		p.d.abandon(ctx, note{p.mount, []byte(p.upload.Draft.Path), p.upload.ID})
	}
	p.upload, p.known = ufs.Upload{}, nil
}

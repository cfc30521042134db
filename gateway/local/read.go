package local

import (
	"context"
	"errors"
	"io"
	"strconv"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/sendfile"
)

const (
	// passFrom is the size from which passing a descriptor is cheaper than sending the bytes.
	passFrom = 2 << 10
	// sendFrom is the size from which sendfile is cheaper than copying.
	sendFrom = 16 << 10
	// readTries limits the attempts to read a file that is replaced during the read.
	readTries = 3
)

// part is the answer to one item of a read.
type part struct {
	found

	q    *item
	d    Descriptor // nil: this host does not have the file whole
	fd   int        // its number in the answer; -1: the bytes are in the body
	want int64      // bytes that were asked for and that the file has
	size int64      // how many of these are answered
	p    []byte     // their place in the body; nil if they are sent from a cached file
}

// read answers with ranges of files: by descriptor or from the cached file where this host has
// them, and by fetching the rest concurrently.
func (t *task) read() error {
	q := t.q.items
	all := t.lookUpAll(len(q), func(i int) *file { return &q[i].file })
	parts := make([]part, len(all))
	for i := range all {
		parts[i] = part{found: all[i], q: &q[i], fd: -1}
		parts[i].choose()
	}
	parts = t.cut(parts)
	local := t.localDescriptors(all[:len(parts)])
	defer closeAll(local)
	parts = t.place(parts, local)
	t.fetch(parts)
	return t.write(parts)
}

// choose decides which bytes an item asks for.
func (p *part) choose() {
	const op = "read"
	switch {
	case p.err != nil:
		return
	case p.e.Dir:
		p.err = errs.E(errs.IsDir, op, p.e.Path, nil)
		return
	case p.q.offset < 0 || p.q.length < 0:
		p.err = errs.E(errs.Invalid, op, p.e.Path, errors.New("offset and length are not negative"))
		return
	}
	p.want = min(max(p.e.Size-p.q.offset, 0), p.q.length)
	p.size = p.want
}

// cut returns the parts that are considered for one answer, at least one.
func (t *task) cut(parts []part) []part {
	large, total := 0, int64(0)
	for i := range parts {
		switch p := &parts[i]; {
		case p.err != nil:
		case t.passFDs && p.want >= passFrom:
			large++
		default:
			total += p.want
		}
		if i > 0 && (large > maxDescriptors || total > maxBody) {
			return parts[:i]
		}
	}
	return parts
}

// byDescriptor reports whether a part is answered by a descriptor.
func (t *task) byDescriptor(want int64, d Descriptor) bool {
	return want >= passFrom && t.passFDs && passable(d)
}

// fromFile reports whether the part is sent from the cached file. The descriptor is released once
// the bytes are in the socket, which may be before the client has read them.
func (p *part) fromFile(d Descriptor) bool {
	return p.want >= sendFrom && d != nil && sendfile.Keeps(p.e.BlockSize)
}

// place gives each part its descriptor or its place in the body, and returns those that fit, at
// least one.
func (t *task) place(parts []part, local []Descriptor) []part {
	var total int64
	for i := range parts {
		if p := &parts[i]; p.err == nil && !t.byDescriptor(p.want, local[i]) && !p.fromFile(local[i]) {
			total += p.want
		}
	}
	var buf []byte
	if total > 0 {
		t.c.a.buf = t.c.s.memory.take(min(total, maxBody))
		buf = t.c.a.buf.b
	}
	left := int64(maxBody)
	for i := range parts {
		p := &parts[i]
		switch {
		case p.err != nil || p.want == 0:
		case t.byDescriptor(p.want, local[i]):
			local[i].Count(p.want)
			p.fd, local[i] = t.pass(local[i]), nil
		case left < p.want && i > 0:
			return parts[:i]
		case p.fromFile(local[i]):
			t.c.a.held = append(t.c.a.held, local[i])
			p.d, local[i] = local[i], nil
			p.size = min(p.want, left)
			p.d.Count(p.size)
			left -= p.size
		case int64(len(buf)) < p.want && i > 0:
			return parts[:i]
		default:
			p.d, p.size = local[i], min(p.want, int64(len(buf)))
			p.p, buf = buf[:p.size:p.size], buf[p.size:]
			left -= p.size
		}
	}
	return parts
}

// fetch fills in the bytes of the body.
func (t *task) fetch(parts []part) {
	if t.c.a.buf == nil {
		return
	}
	var group errgroup.Group
	group.SetLimit(parallel)
	for i := range parts {
		p := &parts[i]
		if len(p.p) == 0 {
			continue
		}
		if p.d != nil {
			if _, err := p.d.ReadAt(p.p, p.q.offset); err == nil {
				continue
			}
		}
		ctx := t.wait()
		group.Go(func() error {
			p.err = t.fill(ctx, p)
			return nil
		})
	}
	_ = group.Wait() // there are no errors
}

// fill reads a part. If the file was replaced and no ticket fixes the version, it reads the new
// one.
func (t *task) fill(ctx context.Context, p *part) error {
	for try := 1; ; try++ {
		err := t.fillFrom(ctx, p)
		if p.fixed || try == readTries || !errors.Is(err, errs.Stale) {
			return err
		}
		if p.e, err = t.c.s.deps.Client.Stat(ctx, p.e.Path, client.StatOptions{WithTicket: true}); err != nil {
			return err
		}
		if !p.e.Dir && p.e.Ticket == nil {
			return errs.Wrap(access.ErrUnreadable, "read", p.e.Path)
		}
		if p.choose(); p.err != nil {
			return p.err
		}
		p.size = min(p.want, int64(cap(p.p)))
		p.p = p.p[:p.size]
	}
}

func (t *task) fillFrom(ctx context.Context, p *part) error {
	if len(p.p) == 0 {
		return nil
	}
	f, err := t.c.s.deps.Client.OpenEntry(ctx, p.e)
	if err != nil {
		if p.fixed && errors.Is(err, errs.NotFound) {
			return errs.E(errs.Stale, "read", p.e.Path, err)
		}
		return err
	}
	defer f.Close()
	return readFull(ctx, f, p.p, p.q.offset)
}

// readFull fills b.
func readFull(ctx context.Context, f File, b []byte, off int64) error {
	n, err := f.ReadAtContext(ctx, b, off)
	if n == len(b) && errors.Is(err, io.EOF) {
		err = nil
	}
	return err
}

// segment is the part's place in the body.
func (p *part) segment() segment {
	if p.p == nil {
		return segment{from: p.d, e: p.e, off: p.q.offset, size: p.size}
	}
	return segment{b: p.p, size: p.size}
}

// write appends the parts to the answer.
func (t *task) write(parts []part) error {
	b := t.c.a.json
	b = append(b, `{"items":[`...)
	for i := range parts {
		p := &parts[i]
		if i > 0 {
			b = append(b, ',')
		}
		if p.err != nil {
			b = appendError(b, p.err)
			continue
		}
		b = append(b, `{"size":`...)
		b = strconv.AppendInt(b, p.size, 10)
		b = appendInt(b, "length", p.e.Size)
		if p.fd >= 0 {
			b = appendInt(b, "fd", int64(p.fd))
		} else if p.size > 0 {
			t.c.a.body = append(t.c.a.body, p.segment())
		}
		if p.size < p.want && !p.fixed { // so that the rest comes from the same version
			var err error
			b = append(b, `,"ticket":"`...)
			if b, err = appendTicket(b, t.issued(p.e)); err != nil {
				return err
			}
			b = append(b, '"')
		}
		b = append(b, '}')
	}
	b = append(b, "]}"...)
	t.c.a.json = b
	t.c.s.count.items.Add(float64(len(parts)))
	return nil
}

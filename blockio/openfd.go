package blockio

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

// MaxDescriptors bounds the files of one OPEN_FD or PREFETCH.
const MaxDescriptors = 64

const (
	ticketPrefix     = 4 // its length
	passedSize       = 24
	maxOpenFDPayload = ticketPrefix + block.MaxTicketSize
)

// Passed is the answer for one of the files whose descriptors were asked for.
type Passed struct {
	File *os.File // as of Conn.Descriptor; nil if there is none
	Base int64    // of the file's bytes in it
	Err  error    // why there is none
}

// passedPayload is what an answer to OPEN_FD says of one file.
type passedPayload struct {
	Base, Length uint64
	Failed       bool
	Kind         errs.Kind // of the failure
}

func appendPassed(b []byte, p *passedPayload) []byte {
	le := binary.LittleEndian
	var outcome uint16
	if p.Failed {
		outcome = 1
	}
	b = le.AppendUint64(b, p.Base)
	b = le.AppendUint64(b, p.Length)
	b = le.AppendUint16(b, outcome)
	b = le.AppendUint16(b, uint16(p.Kind))
	return le.AppendUint32(b, 0) // reserved
}

// parsePassed decodes passedSize bytes for a file of length.
func parsePassed(b []byte, length int64) (passedPayload, error) {
	_ = b[passedSize-1]
	le := binary.LittleEndian
	p := passedPayload{Base: le.Uint64(b), Length: le.Uint64(b[8:]), Kind: errs.Kind(le.Uint16(b[18:]))}
	switch outcome := le.Uint16(b[16:]); {
	case outcome > 1 || outcome == 0 && p.Kind != 0:
		return p, fmt.Errorf("%w: a descriptor with outcome %d and kind %d", errProtocol, outcome, uint16(p.Kind))
	case outcome == 1:
		p.Failed = true
		return p, nil
	}
	_, err := parseDescriptor(b, length)
	return p, err
}

// parseTickets decodes the payload of an OPEN_FD.
func parseTickets(b []byte) ([]*block.Ticket, error) {
	var tickets []*block.Ticket
	for len(b) > 0 {
		if len(b) < ticketPrefix || uint64(binary.LittleEndian.Uint32(b)) > uint64(len(b)-ticketPrefix) {
			return nil, errors.New("a ticket is cut off")
		}
		end := ticketPrefix + int(binary.LittleEndian.Uint32(b))
		if len(tickets) == MaxDescriptors {
			return nil, fmt.Errorf("more than %d tickets", MaxDescriptors)
		}
		t, err := block.ParseTicket(b[ticketPrefix:end])
		if err != nil {
			return nil, err
		}
		tickets, b = append(tickets, t), b[end:]
	}
	return tickets, nil
}

// prepareTickets decodes the tickets and takes the room of one open file: they
// are open one after the other.
func (c *serverConn) prepareTickets(r *request, op string, b []byte) error {
	tickets, err := parseTickets(b)
	if err != nil {
		return errs.E(errs.Invalid, op, "", err)
	}
	if !c.takeRoom(len(b)) {
		return errs.E(errs.Busy, op, "", errors.New("too many open files on this connection"))
	}
	r.tickets, r.size = tickets, len(b)
	return nil
}

// openFD opens one file after the other for its descriptor. That one of several
// has none is said of that one. When half of the time is over, those that are left
// are answered as if they were not cached, so that the others are not in vain: each
// may have to be read and compared with its checksums first.
func (r *request) openFD() error {
	defer r.conn.giveRoom(r.size)
	deadline, bounded := r.ctx.Deadline()
	half := time.Now().Add(time.Until(deadline) / 2)
	r.passed = make([]byte, 0, len(r.tickets)*passedSize)
	for _, t := range r.tickets {
		if bounded && len(r.tickets) > 1 && time.Now().After(half) {
			r.passed = appendPassed(r.passed, &passedPayload{Failed: true, Kind: errs.NotCached})
			continue
		}
		d, err := r.openOne(t)
		if cause := r.ctx.Err(); cause != nil {
			return errs.Wrap(cause, "pass a descriptor", "")
		}
		switch {
		case err == nil:
			r.passed = appendPassed(r.passed, &passedPayload{Base: d.Base, Length: d.Length})
		case len(r.tickets) == 1:
			return err
		default:
			r.passed = appendPassed(r.passed, &passedPayload{Failed: true, Kind: errs.KindOf(err)})
		}
	}
	return nil
}

// openOne opens a ticket's file for as long as its descriptor takes.
func (r *request) openOne(t *block.Ticket) (descriptorPayload, error) {
	f, err := r.openTicket(t)
	if err != nil {
		return descriptorPayload{}, err
	}
	r.handle = f
	defer func() {
		r.conn.unref(r.handle)
		r.handle = nil
	}()
	return r.descriptor()
}

// OpenDescriptors is Descriptor for files that need not be open here, many in
// one request: it returns an answer for each ticket, in their order. o.Fill is
// for one alone. Without FeatureFD in Hello all are errs.Unsupported.
func (c *Conn) OpenDescriptors(ctx context.Context, tickets []*block.Ticket, o DescriptorOptions) []Passed {
	all := make([]Passed, 0, len(tickets))
	for len(tickets) > 0 {
		payload, n, err := packTickets(tickets)
		if err == nil {
			err = c.offers(FeatureFD, "pass a descriptor")
		}
		if err == nil {
			var some []Passed
			if some, err = c.openFD(ctx, tickets[:n], payload, o); err == nil {
				all = append(all, some...)
			}
		}
		if err != nil {
			for range n {
				all = append(all, Passed{Err: err})
			}
		}
		tickets = tickets[n:]
	}
	return all
}

// packTickets encodes as many of the tickets as one request has room for. An
// error is about the first one alone.
func packTickets(tickets []*block.Ticket) (payload []byte, n int, err error) {
	payload = make([]byte, 0, min(len(tickets), MaxDescriptors)*256)
	for _, t := range tickets[:min(len(tickets), MaxDescriptors)] {
		start := len(payload)
		longer, err := appendTicket(append(payload, 0, 0, 0, 0), t)
		switch {
		case err != nil && n == 0:
			return nil, 1, err
		case err != nil || len(longer) > maxOpenFDPayload:
			return payload, n, nil //nolint:nilerr // the next request begins with it
		}
		binary.LittleEndian.PutUint32(longer[start:], uint32(len(longer)-start-ticketPrefix))
		payload = longer
		n++
	}
	return payload, n, nil
}

// openFD is one request of OpenDescriptors.
func (c *Conn) openFD(ctx context.Context, tickets []*block.Ticket, payload []byte, o DescriptorOptions) ([]Passed, error) {
	k := c.newCall()
	k.descriptor, k.want = true, len(tickets)*passedSize
	k.lengths = make([]int64, len(tickets))
	for i, t := range tickets {
		k.lengths[i] = t.Length
	}
	head := header{Op: opOpenFD, Priority: o.Priority, Block: noBlock, Length: uint32(len(payload))}
	o.Fill = o.Fill && len(tickets) == 1
	head.Flags = o.flags()
	if err := c.do(ctx, "pass a descriptor", k, &head, payload); err != nil {
		return nil, err
	}
	passed, err := k.passed, k.end.err("pass a descriptor", c.addr)
	c.recycle(k)
	return passed, err
}

// deliverPassed reads the DATA that answers OPEN_FD, of n bytes, and takes the
// descriptors that came with it.
func (c *Conn) deliverPassed(f *frameReader, k *call, n int) error {
	if n != k.want {
		return fmt.Errorf("%w: an answer to OPEN_FD of %d bytes", errProtocol, n)
	}
	b, err := f.need(n)
	if err != nil {
		return noEOF(err)
	}
	answers := make([]passedPayload, len(k.lengths))
	granted := 0
	for i, length := range k.lengths {
		if answers[i], err = parsePassed(b[i*passedSize:], length); err != nil {
			return err
		}
		if !answers[i].Failed {
			granted++
		}
	}
	k.take(b)
	f.use(n)
	fds, err := f.in.take(granted)
	if err != nil {
		return err
	}
	k.passed = make([]Passed, len(answers))
	for i := range answers {
		a, p := &answers[i], &k.passed[i]
		if a.Failed {
			p.Err = errs.E(a.Kind, "pass a descriptor", c.addr, nil)
			continue
		}
		fd := fds[0]
		fds = fds[1:]
		p.File, p.Base, p.Err = c.received(fd, int64(min(a.Base, math.MaxInt64)), k.lengths[i])
	}
	return nil
}

// received makes a file of a descriptor that was passed, in which length bytes
// are at base.
func (c *Conn) received(fd int, base, length int64) (*os.File, int64, error) {
	if err := checkDescriptor(fd, base+length); err != nil {
		closeAll([]int{fd})
		return nil, 0, errs.Wrap(err, "pass a descriptor", c.addr)
	}
	return os.NewFile(uintptr(fd), "descriptor from "+c.addr), base, nil
}

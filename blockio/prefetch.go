package blockio

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"

	"millrace/block"
	"millrace/internal/errs"
)

// prefetchFixed is the size of a PREFETCH before its tickets.
const prefetchFixed = 16

// PrefetchOptions says what to fetch of a file that will probably be read.
type PrefetchOptions struct {
	// Offset and Length are the range; more than MaxReadLength counts as that.
	Offset, Length int64
	// Priority is PriorityLoad for a guess, PriorityRepair for one that is to take free space only, and
	// PriorityRead if a program has asked for it. Only then does the answer wait for the bytes.
	Priority Priority
	// WasRead makes it a report instead: this host has read the file from other hosts once more.
	WasRead bool
}

// Prefetcher is a Handler that takes hints.
type Prefetcher interface {
	// Prefetch starts a fetch, or declines without an error. It waits for the bytes only at PriorityRead.
	// The ticket is as in Handler.Open, and ctx as in File.Read.
	Prefetch(ctx context.Context, t *block.Ticket, o PrefetchOptions) error
}

func (c *serverConn) preparePrefetch(r *request, b []byte) error {
	r.hinted.Length = int64(min(binary.LittleEndian.Uint64(b), MaxReadLength))
	r.hinted.Offset = int64(min(binary.LittleEndian.Uint64(b[8:]), math.MaxInt64-MaxReadLength))
	return c.prepareTickets(r, "prefetch", b[prefetchFixed:])
}

// prefetch answers PREFETCH. A refused ticket does not stop the others.
func (r *request) prefetch() (first error) {
	defer r.conn.giveRoom(r.size)
	o := PrefetchOptions{Offset: r.hinted.Offset, Length: r.hinted.Length, Priority: r.head.Priority, WasRead: r.head.Flags&flagWasRead != 0}
	for _, t := range r.tickets {
		_, err := r.authorize(t)
		if err == nil {
			err = r.conn.srv.prefetcher.Prefetch(r.ctx, t, o)
		}
		if cause := r.ctx.Err(); cause != nil {
			return errs.Wrap(cause, "prefetch", "")
		}
		first = cmp.Or(first, err)
	}
	return first
}

// Prefetch tells the server of files that will probably be read.
// Without FeaturePrefetch in Hello it is errs.Unsupported.
func (c *Conn) Prefetch(ctx context.Context, tickets []*block.Ticket, o PrefetchOptions) error {
	const op = "prefetch at"
	if err := c.offers(FeaturePrefetch, op); err != nil {
		return err
	}
	var first error
	for len(tickets) > 0 {
		packed, n, err := packTickets(tickets)
		if err != nil {
			return err
		}
		le := binary.LittleEndian
		payload := append(le.AppendUint64(le.AppendUint64(nil, uint64(max(o.Length, 0))), uint64(max(o.Offset, 0))), packed...)
		k, head := c.newCall(), header{Op: opPrefetch, Priority: o.Priority, Flags: flagIf(o.WasRead, flagWasRead), Block: noBlock, Length: uint32(len(payload))}
		if err := c.do(ctx, op, k, &head, payload); err != nil {
			return err
		}
		first, tickets = cmp.Or(first, k.end.err(op, c.addr)), tickets[n:]
		c.recycle(k)
	}
	return first
}

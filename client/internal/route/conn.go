package route

import (
	"container/list"
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

const (
	// idleTicketBytes bounds the tickets of the idle handles of a connection.
	idleTicketBytes = 4 << 20
	ticketOverhead  = 128 // bytes of a ticket besides its strings
	// smallFile is the longest file whose first read always travels with the request that opens it.
	smallFile = 1 << 20
)

// plane is the part of *blockio.Conn that is used here.
type plane interface {
	Open(ctx context.Context, t *block.Ticket) (uint32, error)
	OpenRead(ctx context.Context, t *block.Ticket, p []byte, off int64, o blockio.ReadOptions) (handle uint32, err error)
	CloseHandle(handle uint32)
	ReadAt(ctx context.Context, handle uint32, p []byte, off int64, o blockio.ReadOptions) (int, error)
	passing
	Close() error
	Done() <-chan struct{}
}

// passing is the part of plane that concerns descriptors.
type passing interface {
	PartialDescriptor(ctx context.Context, handle uint32) (f *os.File, base int64, mark uint64, err error)
	ReadInPlace(ctx context.Context, handle uint32, p []byte, off int64, mark uint64, o blockio.ReadOptions) (inPlace bool, err error)
	OpenDescriptors(ctx context.Context, tickets []*block.Ticket, o blockio.DescriptorOptions) []blockio.Passed
	Touch(ctx context.Context, touches []blockio.Touch) error
	Recalls(ctx context.Context, since uint64) (blockio.Recalls, error)
}

// dataConn is a connection with its file handles. A file is opened by its first read, and
// its handle stays until too many others are idle.
type dataConn struct {
	plane
	write    WriteFunc
	describe describeFunc
	prefetch prefetchFunc
	sent     sentToken
	maxIdle  int

	hasFD bool // the connection passes descriptors

	mu        sync.Mutex
	handles   map[block.FileID]*handle
	idle      *list.List // of *handle, the one used last in front
	idleBytes int
}

type handle struct {
	file   block.FileID
	expiry time.Time // of the ticket it was registered with
	bytes  int       // of the ticket, about
	opened chan struct{}

	// These are written before opened is closed.
	id       uint32
	err      error
	partRead bool // a read of a long file went with the request

	// Guarded by dataConn.mu.
	users    int
	detached bool          // not in handles any more: closed by its last user
	elem     *list.Element // in idle
}

func newDataConn(w plane, maxIdle int) *dataConn {
	return &dataConn{plane: w, maxIdle: maxIdle, handles: make(map[block.FileID]*handle), idle: list.New()}
}

func (c *dataConn) readAt(ctx context.Context, t *block.Ticket, p []byte, off int64, o blockio.ReadOptions) error {
	first := firstRead{p: p, off: off, o: o}
	h, err := c.acquire(ctx, t, &first)
	if err != nil {
		return err
	}
	defer c.release(h)
	if first.done {
		return nil
	}
	n, err := c.ReadAt(ctx, h.id, p, off, o)
	if err == nil && n < len(p) {
		err = errs.E(errs.Corrupt, "read", "", fmt.Errorf("%d bytes came, %d were asked for", n, len(p)))
	}
	return err
}

// readInPlace is readAt for a caller that has the worker's partial descriptor.
func (c *dataConn) readInPlace(ctx context.Context, t *block.Ticket, r *Piece, o blockio.ReadOptions) (bool, error) {
	h, err := c.acquire(ctx, t, nil)
	if err != nil {
		return false, err
	}
	defer c.release(h)
	return c.ReadInPlace(ctx, h.id, r.Buf, r.Offset, r.Mark, o)
}

// firstRead is a read that may travel with the request that opens its file.
type firstRead struct {
	p    []byte
	off  int64
	o    blockio.ReadOptions
	done bool
}

// goesAlong reports whether there is a read to do so. Other reads wait for the open, so that of a long file does
// only if none is likely beside it: it is of the whole file, or of the one byte by which a mount checks the version.
func (r *firstRead) goesAlong(t *block.Ticket) bool {
	return r != nil && (t.Length <= smallFile || int64(len(r.p)) == t.Length || len(r.p) == 1)
}

// open registers the ticket's file, with its first read if that goes along.
func (c *dataConn) open(ctx context.Context, t *block.Ticket, first *firstRead) (uint32, error) {
	if first.goesAlong(t) {
		id, err := c.OpenRead(ctx, t, first.p, first.off, first.o)
		first.done = err == nil
		return id, err
	}
	return c.Open(ctx, t)
}

// acquire returns a handle for the ticket's file, which release gives back.
// first may be nil.
func (c *dataConn) acquire(ctx context.Context, t *block.Ticket, first *firstRead) (*handle, error) {
	for {
		h, mine := c.find(t)
		if mine {
			h.id, h.err = c.open(ctx, t, first)
			h.partRead = first.goesAlong(t) && t.Length > smallFile
			close(h.opened)
		} else {
			select {
			case <-h.opened:
			case <-ctx.Done():
				c.release(h)
				return nil, errs.E(errs.KindOf(ctx.Err()), "", "", ctx.Err())
			}
		}
		if h.err == nil {
			return h, nil
		}
		c.release(h)
		// The reader that opened the file for us gave up, failed at bytes that we do not need, or had an older access token.
		kind := errs.KindOf(h.err)
		if !mine && ctx.Err() == nil && (kind == errs.Canceled || kind == errs.Timeout || h.partRead || kind == errs.Permission && c.sent.last.Load() != nil) {
			continue
		}
		return nil, h.err
	}
}

// find returns the file's handle with one more user. mine says that the caller must open it.
func (c *dataConn) find(t *block.Ticket) (h *handle, mine bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h = c.handles[t.FileID]; h != nil && !h.expiry.Before(t.Expiry) {
		if h.elem != nil {
			c.idle.Remove(h.elem)
			h.elem = nil
			c.idleBytes -= h.bytes
		}
		h.users++
		return h, false
	}
	if h != nil {
		c.detach(h) // registered with a ticket that ends earlier
	}
	h = &handle{
		file: t.FileID, expiry: t.Expiry, bytes: len(t.Path) + len(t.Tag) + ticketOverhead,
		opened: make(chan struct{}), users: 1,
	}
	c.handles[t.FileID] = h
	return h, true
}

func (c *dataConn) release(h *handle) {
	failed := false
	select {
	case <-h.opened:
		failed = h.err != nil
	default:
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	h.users--
	if failed && !h.detached {
		c.detach(h)
	}
	switch {
	case h.users > 0:
	case h.detached:
		if !failed {
			c.CloseHandle(h.id)
		}
	default:
		h.elem = c.idle.PushFront(h)
		c.idleBytes += h.bytes
		for c.idle.Len() > c.maxIdle || c.idleBytes > idleTicketBytes {
			oldest, _ := c.idle.Back().Value.(*handle)
			c.detach(oldest)
		}
	}
}

// detach takes h out of handles, and closes it if nobody uses it. The caller
// holds c.mu.
func (c *dataConn) detach(h *handle) {
	if c.handles[h.file] == h {
		delete(c.handles, h.file)
	}
	h.detached = true
	if h.elem != nil {
		c.idle.Remove(h.elem)
		h.elem = nil
		c.idleBytes -= h.bytes
		c.CloseHandle(h.id)
	}
}

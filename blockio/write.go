package blockio

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"millrace/block"
	"millrace/internal/bounds"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// The bounds of a WRITE, in bytes.
const (
	MaxWriteHead = 512 << 10
	MaxWriteData = 1 << 20

	writePrefix     = 8 // the length of the head, and the checksum
	maxWritePayload = writePrefix + MaxWriteHead + MaxWriteData
)

// maxWrites bounds the WRITEs that a server holds in memory, over all connections.
const maxWrites = 256

// Drafts is a Handler that takes writes.
type Drafts interface {
	// Write does what head says, and returns the answer. guest is what the Guard made
	// of the connection, and has not been asked. head and data must not be kept, and ctx
	// is as in File.Read. It should return within seconds, since others wait for its memory.
	Write(ctx context.Context, guest Guest, head, data []byte) ([]byte, error)
}

// writeBuffers is a server's memory for the payloads of WRITEs.
type writeBuffers struct {
	taken chan struct{}
	free  sync.Pool // *[maxWritePayload]byte
}

func newWriteBuffers() *writeBuffers {
	return &writeBuffers{taken: make(chan struct{}, maxWrites), free: sync.Pool{New: func() any { return new([maxWritePayload]byte) }}}
}

func (b *writeBuffers) give(p *[maxWritePayload]byte) {
	b.free.Put(p)
	<-b.taken
}

// receiveWrite reads the payload of a WRITE, when there is memory for it.
func (c *serverConn) receiveWrite(ctx context.Context, r *request) error {
	c.push()
	select {
	case c.srv.writes.taken <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	r.received = c.srv.writes.free.Get().(*[maxWritePayload]byte) //nolint:forcetypeassert // the pool holds nothing else
	stalled := time.AfterFunc(c.srv.cfg.WriteTimeout.Std(), func() { _ = c.nc.Close() })
	defer stalled.Stop()
	return noEOF(c.readWrite(r.received[:r.head.Length]))
}

// readWrite fills p with the payload of a WRITE. Its data may come past TLS, and its head never does.
func (c *serverConn) readWrite(p []byte) error {
	head, bulk := p, security.Bulk(c.nc)
	if bulk != c.nc {
		prefix, err := c.in.Peek(min(len(p), writePrefix))
		if err != nil {
			return err
		}
		if len(prefix) == writePrefix {
			head = p[:min(len(p), writePrefix+int(binary.LittleEndian.Uint32(prefix)))]
		}
	}
	_, err := io.ReadFull(c.in, head)
	if err == nil {
		_, err = io.ReadFull(bulk, p[len(head):])
	}
	return err
}

// write answers WRITE.
func (r *request) write() error {
	head, data, err := parseWrite(r.received[:r.head.Length], summed(r.conn.nc))
	if err != nil {
		return err
	}
	answer, err := r.conn.srv.drafts.Write(r.ctx, r.conn.guest, head, data)
	if err != nil {
		return err
	}
	r.allowed = int64(len(answer))
	return r.Write(answer)
}

// summed reports whether WRITEs have a checksum: a Unix socket damages nothing.
func summed(nc net.Conn) bool {
	_, local := nc.(*net.UnixConn)
	return !local
}

func parseWrite(b []byte, summed bool) (head, data []byte, err error) {
	if len(b) < writePrefix {
		return nil, nil, errs.E(errs.Invalid, "write", "", fmt.Errorf("a payload of %d bytes", len(b)))
	}
	n, crc, b := int(binary.LittleEndian.Uint32(b)), binary.LittleEndian.Uint32(b[4:]), b[writePrefix:]
	switch {
	case n > min(len(b), MaxWriteHead) || len(b)-n > MaxWriteData:
		return nil, nil, errs.E(errs.Invalid, "write", "", fmt.Errorf("a head of %d bytes in %d", n, len(b)))
	case summed && block.Checksum(b) != crc:
		return nil, nil, errs.E(errs.Corrupt, "write", "", errors.New("the bytes were damaged on their way"))
	}
	return b[:n], b[n:], nil
}

// Write sends head and data to the server's Drafts, and returns the part of room that
// holds the answer. data is not copied, so that a ctx which ends while the server does not
// receive ends the connection: reads had better have another one. Without FeatureWrite in
// Hello it is errs.Unsupported.
func (c *Conn) Write(ctx context.Context, head, data, room []byte) ([]byte, error) {
	const op = "write to"
	if err := c.offers(FeatureWrite, op); err != nil {
		return nil, err
	}
	if err := errors.Join(bounds.Between("the length of the head", len(head), 0, MaxWriteHead), bounds.Between("the length of the data", len(data), 0, MaxWriteData)); err != nil {
		return nil, errs.E(errs.Invalid, op, c.addr, err)
	}
	var crc uint32
	if summed(c.nc) {
		crc = block.UpdateChecksum(block.Checksum(head), data)
	}
	payload := binary.LittleEndian.AppendUint32(make([]byte, 0, writePrefix+len(head)), uint32(len(head)))
	payload = binary.LittleEndian.AppendUint32(payload, crc)
	payload = append(payload, head...)

	k := c.newCall()
	k.upTo, k.length = true, int64(len(room))
	k.into(room, 0)
	h := header{Op: opWrite, Block: noBlock, Length: uint32(len(payload) + len(data))}
	if err := c.sendWrite(ctx, op, k, &h, payload, data); err != nil {
		return nil, err
	}
	if err := c.await(ctx, op, k); err != nil {
		return nil, err
	}
	defer c.recycle(k)
	return room[:k.got], k.end.err(op, c.addr)
}

// sendWrite begins k and sends its frame. The end of ctx costs others their connection
// only while data is on its way, not while it waits for its turn.
func (c *Conn) sendWrite(ctx context.Context, op string, k *call, h *header, payload, data []byte) error {
	if len(data) > 0 {
		select {
		case c.writing <- struct{}{}:
			defer func() { <-c.writing }()
		case <-ctx.Done():
			c.recycle(k)
			return errs.E(errs.KindOf(ctx.Err()), op, c.addr, ctx.Err())
		}
	}
	if err := c.begin(ctx, op, k, h); err != nil {
		return err
	}
	if len(data) == 0 {
		c.out.send(h, payload)
		return nil
	}
	defer context.AfterFunc(ctx, func() { c.fail(errors.New("a write was given up while it was sent")) })()
	if err := c.out.sendNow(c.nc, append(appendHeader(nil, h), payload...), data, c.cfg.WriteTimeout.Std()); err != nil {
		c.fail(err)
	}
	return nil
}

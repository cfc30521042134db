package security

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	recordHeader  = 5
	recordPayload = 16 << 10
	// MaxRecord bounds a TLS record on the wire (RFC 8446, 5.2).
	MaxRecord = recordHeader + recordPayload + 256
	// batchSize is how much one system call moves: a page of a file, with its headers and tags.
	batchSize = 257 << 10
)

// batches are the buffers of a Transport. A connection holds one while bytes are in it, or a
// blocking Read waits for the rest of a long message.
type batches struct{ free sync.Pool }

func (b *batches) get() *bytes.Buffer {
	if buf, ok := b.free.Get().(*bytes.Buffer); ok {
		return buf
	}
	return bytes.NewBuffer(make([]byte, 0, batchSize+MaxRecord))
}

// keepUnlessEmpty returns buf, or nil if it has taken it back.
func (b *batches) keepUnlessEmpty(buf *bytes.Buffer) *bytes.Buffer {
	if buf.Len() > 0 {
		return buf
	}
	buf.Reset()
	b.free.Put(buf)
	return nil
}

// recordConn lies below crypto/tls, which would make a system call for each record.
type recordConn struct {
	net.Conn

	batches *batches

	// Of the reader.
	direct    bool // ReadNow is running: read from fd, and do not wait
	fd        int
	readAhead bool          // false while unencrypted bytes may follow a record
	streaming bool          // the last read got a record or more
	in        *bytes.Buffer // what was read ahead, or nil
	header    []byte        // without readAhead: what has arrived of the next record's header
	left      int           // and what is to come of the current record

	mu      sync.Mutex
	writers int           // writes under way, each of which flushes at its end
	out     *bytes.Buffer // records that wait for that, or nil
	err     error         // of a flush: nothing can follow records that were cut
}

func (c *recordConn) Read(p []byte) (n int, err error) {
	switch {
	case !c.readAhead:
		return c.readExactly(p)
	case c.in == nil && !c.streaming:
		return c.receive(p)
	case c.in == nil:
		c.in = c.batches.get()
		room := c.in.AvailableBuffer()[:batchSize]
		n, err = c.receive(room)
		c.in.Write(room[:n]) // in place
	}
	n = copy(p, c.in.Next(len(p)))
	c.in = c.batches.keepUnlessEmpty(c.in)
	return n, err
}

// readExactly leaves what follows the current record in the socket.
func (c *recordConn) readExactly(p []byte) (int, error) {
	n, err := c.receive(p[:min(len(p), cmp.Or(c.left, recordHeader-len(c.header)))])
	if c.left > 0 {
		c.left -= n
	} else if c.header = append(c.header, p[:n]...); len(c.header) == recordHeader {
		c.left, c.header = int(binary.BigEndian.Uint16(c.header[3:])), c.header[:0]
	}
	return n, err
}

// receive reads from the socket.
func (c *recordConn) receive(p []byte) (n int, err error) {
	if c.direct {
		for err = unix.EINTR; errors.Is(err, unix.EINTR); {
			n, err = unix.Read(c.fd, p)
		}
	} else {
		n, err = c.Conn.Read(p)
	}
	if n <= 0 {
		return 0, cmp.Or(err, io.EOF)
	}
	c.streaming = n >= recordPayload
	return n, nil
}

func (c *recordConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out == nil {
		c.out = c.batches.get()
	}
	c.out.Write(p)
	if c.writers == 0 || c.out.Len() >= batchSize {
		c.send()
	}
	return len(p), c.err
}

// gather keeps records back until flush or flushNow.
func (c *recordConn) gather() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writers++
}

// flush ends a gather. With more, it leaves the records to the next one.
func (c *recordConn) flush(more bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writers--; !more {
		c.send()
	}
	return c.err
}

// flushNow sends what the socket takes at once, and reports whether that was all.
func (c *recordConn) flushNow(fd int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writers--; c.out != nil {
		n, _ := unix.SendmsgN(fd, c.out.Bytes(), nil, nil, unix.MSG_NOSIGNAL) // the next send meets an error again
		c.out.Next(max(n, 0))
		c.out = c.batches.keepUnlessEmpty(c.out)
	}
	return c.out == nil
}

// send waits until the socket has taken all records. The lock is held.
func (c *recordConn) send() {
	if c.out == nil {
		return
	}
	if records := c.out.Next(c.out.Len()); c.err == nil {
		_, c.err = c.Conn.Write(records)
	}
	c.out = c.batches.keepUnlessEmpty(c.out)
}

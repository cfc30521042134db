package local

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/peercred"
)

const (
	frameHeader = 8
	// readBuffer is the size of the buffer for incoming requests. The rest of a larger request
	// bypasses it.
	readBuffer = 4 << 10
	// keepBuffer is the largest buffer that a connection keeps between requests.
	keepBuffer = 128 << 10
	// frameTimeout limits the wait for the rest of a request, and stallTimeout the time for which
	// a client may read nothing of its answer.
	frameTimeout = 30 * time.Second
	stallTimeout = time.Minute
)

// conn is one connection. All of it belongs to the goroutine of serve.
type conn struct {
	s       *Server
	nc      net.Conn
	in      *bufio.Reader
	uid     int              // of the client
	local   access.LocalUser // what the client may do where no grants apply
	user    string           // whose slot it holds
	passFDs bool             // this client may have descriptors
	// writeTimeout is how long the client may read nothing of an answer.
	writeTimeout time.Duration
	extended     time.Time // when the write deadline was last renewed
	text         []byte
	name         string // from hello
	a            answer
	unread       int64  // of the request's body
	draft        *draft // nil: no file is being written
	// announced says that the first byte of the next answer was sent already; see await.
	announced bool
}

// answer is the response to one request.
type answer struct {
	json []byte // starts with frameHeader bytes that send fills in
	fds  []Descriptor
	held []Descriptor // that the body refers to
	body []segment
	buf  *buffer
	text int64 // bytes of the shared budget that a long listing has reserved
}

// segment is a part of the body: either bytes, or a range of a cached file that the kernel sends
// without copying it through this process.
type segment struct {
	b    []byte
	from Descriptor // nil: send b
	e    *client.Entry
	off  int64
	size int64
}

func newConn(s *Server, nc net.Conn, passFDs bool) *conn {
	uid, ok := peercred.UID(nc)
	if !ok {
		uid = noUser
	}
	return &conn{
		s: s, uid: uid, local: s.deps.Judge.UserOf(nc), user: fairshare.Peer(nc),
		nc: nc, in: bufio.NewReaderSize(nc, readBuffer), passFDs: passFDs, writeTimeout: stallTimeout,
	}
}

// serve handles requests one at a time, until the client disconnects.
func (c *conn) serve(ctx context.Context) {
	defer c.dropDraft()
	for {
		text, err := c.read()
		if err != nil {
			if errs.KindOf(err) == errs.Invalid {
				c.fail(ctx, err)
			}
			return
		}
		q, err := parseRequest(text)
		if err == nil && c.unread > 0 && q.op != "write" {
			err = errs.E(errs.Invalid, "read a request", "", errors.New("only write has a body"))
		}
		if err != nil {
			c.fail(ctx, err)
			return
		}
		if !c.do(ctx, q) {
			return
		}
	}
}

// read returns the JSON of the next request, valid until the next call.
func (c *conn) read() ([]byte, error) {
	if err := c.await(); err != nil {
		return nil, err
	}
	if err := c.nc.SetReadDeadline(time.Now().Add(frameTimeout)); err != nil {
		return nil, err
	}
	head, err := c.in.Peek(frameHeader)
	if err != nil {
		return nil, err
	}
	n, m := binary.LittleEndian.Uint32(head), binary.LittleEndian.Uint32(head[4:])
	if n > maxRequest || m > maxBody {
		return nil, errs.E(errs.Invalid, "read a request", "", fmt.Errorf("a frame of %d bytes of JSON and %d of body: at most %d and %d are allowed", n, m, maxRequest, maxBody))
	}
	c.unread = int64(m)
	_, _ = c.in.Discard(frameHeader) // was peeked at
	// The buffer grows with what has arrived, not with what the header claims.
	for c.text = c.text[:0]; len(c.text) < int(n); {
		have := len(c.text)
		more := min(int(n)-have, max(have, keepBuffer))
		c.text = slices.Grow(c.text, more)[:have+more]
		if _, err := io.ReadFull(c.in, c.text[have:]); err != nil {
			return nil, err
		}
	}
	return c.text, c.nc.SetReadDeadline(time.Time{})
}

// do answers one request, and reports whether the connection stays open.
func (c *conn) do(ctx context.Context, q *request) bool {
	t := &task{c: c, q: q, parent: ctx, passFDs: c.passFDs && !q.noFDs && !c.announced}
	for {
		c.begin()
		err := t.run()
		t.end()
		// A shutdown is not the request's error: a client repeats a read that gets no answer.
		if errors.Is(err, errDisconnected) || ctx.Err() != nil || !c.skipBody() {
			c.discard()
			return false
		}
		if err != nil {
			c.discard()
			c.begin()
			c.a.json = appendError(c.a.json, err)
		}
		err = c.send(ctx)
		c.discard()
		if errors.Is(err, unix.ETOOMANYREFS) && t.passFDs { // this user has too many descriptors in flight
			t.passFDs = false
			continue
		}
		return err == nil
	}
}

// begin makes the answer empty.
func (c *conn) begin() {
	c.a.json = append(c.a.json[:0], make([]byte, frameHeader)...)
}

// discard releases the descriptors and memory that the answer holds.
func (c *conn) discard() {
	closeAll(c.a.fds)
	closeAll(c.a.held)
	clear(c.a.fds)
	clear(c.a.held)
	clear(c.a.body)
	c.a.fds, c.a.held, c.a.body = c.a.fds[:0], c.a.held[:0], c.a.body[:0]
	c.s.memory.give(c.a.buf)
	c.s.memory.left.Add(c.a.text)
	c.a.buf, c.a.text = nil, 0
	if cap(c.a.json) > keepBuffer {
		c.a.json = nil
	}
	if cap(c.text) > keepBuffer {
		c.text = nil
	}
}

// fail sends an error after which the connection is closed.
func (c *conn) fail(ctx context.Context, err error) {
	c.s.log.Debug("a program at the local gateway is refused", "client", c.name, "error", err)
	c.begin()
	c.a.json = appendError(c.a.json, err)
	_ = c.send(ctx) // the client may be gone
}

// send writes the answer: the descriptors with its first byte.
func (c *conn) send(ctx context.Context) error {
	size := int64(0)
	for i := range c.a.body {
		size += c.a.body[i].size
	}
	if c.announced {
		c.padAnnounced()
	}
	binary.LittleEndian.PutUint32(c.a.json, uint32(len(c.a.json)-frameHeader))
	binary.LittleEndian.PutUint32(c.a.json[4:], uint32(size))
	rest := c.a.json
	if c.announced {
		rest, c.announced = rest[1:], false
	}
	if len(c.a.fds) > 0 {
		n, err := c.pass(rest)
		if err != nil {
			return err
		}
		rest = rest[n:]
	}
	c.s.count.bytes.Add(float64(size))
	err := c.write(ctx, rest)
	c.repeatRecalls()
	return err
}

// repeatRecalls repeats the recall of descriptors in the answer. The client could not act on a
// recall that came before it had the descriptor.
func (c *conn) repeatRecalls() {
	var files []block.FileID
	for _, d := range c.a.fds {
		if d.IsRecalled() {
			files = append(files, d.ID())
		}
	}
	if len(files) > 0 {
		c.s.watchers.recalled(client.Recall{Files: files})
	}
}

// pass writes the first bytes with the descriptors.
func (c *conn) pass(b []byte) (int, error) {
	socket, ok := c.nc.(*net.UnixConn)
	if !ok {
		return 0, errs.E(errs.Internal, "pass a descriptor", "", errors.New("this is no Unix socket"))
	}
	fds := make([]int, len(c.a.fds))
	for i, d := range c.a.fds {
		fds[i] = d.FD()
	}
	if err := c.extend(); err != nil {
		return 0, err
	}
	n, _, err := socket.WriteMsgUnix(b, unix.UnixRights(fds...), nil)
	if err == nil {
		c.s.count.descriptors.Add(float64(len(fds)))
	}
	return n, err
}

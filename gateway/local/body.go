package local

import (
	"context"
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/sendfile"
)

// fillStep is the size of the reads that take over when sendfile fails on a cached file.
const fillStep = 128 << 10

// write writes b and the body.
func (c *conn) write(ctx context.Context, b []byte) error {
	if len(b) == 0 && len(c.a.body) == 0 {
		return nil
	}
	buffers := append(make(net.Buffers, 0, 1+len(c.a.body)), b)
	for i := range c.a.body {
		part := &c.a.body[i]
		if part.from == nil {
			buffers = append(buffers, part.b)
			continue
		}
		if err := c.writeBytes(buffers); err != nil {
			return err
		}
		buffers = buffers[:0]
		if err := c.writeFile(ctx, part); err != nil {
			return err
		}
	}
	return c.writeBytes(buffers)
}

// extend renews the write deadline. Setting a deadline costs more than reading the clock, so most
// calls leave it as it is.
func (c *conn) extend() error {
	now := time.Now()
	if now.Sub(c.extended) < c.writeTimeout/8 {
		return nil
	}
	c.extended = now
	return c.nc.SetWriteDeadline(now.Add(c.writeTimeout))
}

// writeBytes writes buffers. It does not time out while the client keeps reading.
func (c *conn) writeBytes(left net.Buffers) error {
	for {
		if err := c.extend(); err != nil {
			return err
		}
		n, err := left.WriteTo(c.nc)
		if n == 0 || !isTimeout(err) {
			return err
		}
	}
}

// writeFile sends a part of a cached file. If the file cannot be read, it reads the rest through
// the SDK.
func (c *conn) writeFile(ctx context.Context, part *segment) error {
	sent, err := c.sendFile(part)
	if err == nil || sent == part.size || !errors.Is(err, errNotRead) {
		return err
	}
	f, err := c.s.deps.Client.OpenEntry(ctx, part.e)
	if err != nil {
		return err // the answer cannot be completed, so the connection is closed
	}
	defer f.Close()
	b := make([]byte, fillStep)
	for ; sent < part.size; sent += int64(len(b)) {
		b = b[:min(fillStep, part.size-sent)]
		if err := readFull(ctx, f, b, part.off+sent); err != nil {
			return err
		}
		if err := c.writeBytes(net.Buffers{b}); err != nil {
			return err
		}
	}
	return nil
}

// errNotRead means that sendfile failed because of the cached file, not the socket.
var errNotRead = errors.New("the cached file cannot be read")

// sendFile has the kernel send a part of a file, and returns how much was sent.
func (c *conn) sendFile(part *segment) (sent int64, err error) {
	socket, ok := c.nc.(*net.UnixConn)
	if !ok {
		return 0, errNotRead
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}
	base, _ := part.from.Extent()
	off, from := base+part.off, part.from.FD()
	for sent < part.size {
		if err := c.extend(); err != nil {
			return sent, err
		}
		var failed error
		err := raw.Write(func(fd uintptr) bool {
			var n int
			n, failed = sendfile.Send(int(fd), from, &off, int(part.size-sent))
			sent += int64(n)
			return n > 0 || !errors.Is(failed, unix.EAGAIN) // progress renews the deadline
		})
		switch {
		case err != nil:
			return sent, err
		case failed == nil, errors.Is(failed, unix.EAGAIN):
		case sendfile.IsOfSocket(failed):
			return sent, failed
		default:
			return sent, errs.E(errs.Unavailable, "send a cached file", part.e.Path, errors.Join(errNotRead, failed))
		}
	}
	return sent, nil
}

func isTimeout(err error) bool {
	t, ok := errors.AsType[net.Error](err)
	return ok && t.Timeout()
}

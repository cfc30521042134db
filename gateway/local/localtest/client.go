// Package localtest is a client of the local protocol for tests and benchmarks: it does
// what gateway/local/SPEC.md says and no more, so that tests see what a client in
// another language sees.
package localtest

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// maxDescriptors is the protocol's limit of them in one answer.
const maxDescriptors = 128

// Conn is one connection. It is for one goroutine.
type Conn struct {
	Socket *net.UnixConn

	frame []byte
	oob   []byte
}

// Answer is what came back. The client closes the files.
type Answer struct {
	JSON  []byte
	Body  []byte
	Files []*os.File
}

// Error is an error of the protocol.
type Error struct {
	Kind    string `json:"kind"`
	Message string `json:"message"`
}

func (e *Error) Error() string { return e.Kind + ": " + e.Message }

// Dial connects to a socket.
func Dial(ctx context.Context, path string) (*Conn, error) {
	nc, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	return New(nc.(*net.UnixConn)), nil
}

// New returns the client of a socket that is connected.
func New(socket *net.UnixConn) *Conn {
	return &Conn{Socket: socket, oob: make([]byte, unix.CmsgSpace(4*maxDescriptors))}
}

// Close ends the connection.
func (c *Conn) Close() error { return c.Socket.Close() }

// Call sends one request. The answer is decoded into out, if that is not nil, and its bytes are
// valid until the next call. An error of the whole answer is an *Error.
func (c *Conn) Call(request, out any) (*Answer, error) {
	text, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	if err := c.Send(text); err != nil {
		return nil, err
	}
	a, err := c.Receive()
	if err != nil {
		return nil, err
	}
	var failed struct {
		Error *Error `json:"error"`
	}
	if err := json.Unmarshal(a.JSON, &failed); err != nil {
		return a, fmt.Errorf("%w: %.200s", err, a.JSON)
	}
	if failed.Error != nil {
		return a, failed.Error
	}
	if out == nil {
		return a, nil
	}
	return a, json.Unmarshal(a.JSON, out)
}

// Send writes a request.
func (c *Conn) Send(text []byte) error {
	c.frame = binary.LittleEndian.AppendUint32(c.frame[:0], uint32(len(text)))
	c.frame = binary.LittleEndian.AppendUint32(c.frame, 0)
	c.frame = append(c.frame, text...)
	_, err := c.Socket.Write(c.frame)
	return err
}

// Receive reads an answer.
func (c *Conn) Receive() (*Answer, error) {
	if cap(c.frame) < 64<<10 {
		c.frame = make([]byte, 64<<10)
	}
	b := c.frame[:cap(c.frame)]
	got, nfd, _, _, err := c.Socket.ReadMsgUnix(b, c.oob)
	if err != nil {
		return nil, err
	}
	if got == 0 {
		return nil, io.EOF
	}
	a := new(Answer)
	if a.Files, err = filesOf(c.oob[:nfd]); err != nil {
		return nil, err
	}
	for got < 8 {
		n, err := c.Socket.Read(b[got:])
		if err != nil {
			return nil, err
		}
		got += n
	}
	head, body := int(binary.LittleEndian.Uint32(b)), int(binary.LittleEndian.Uint32(b[4:]))
	if whole := 8 + head + body; whole > cap(b) {
		c.frame = make([]byte, whole)
		copy(c.frame, b[:got])
		b = c.frame
	}
	if rest := b[got:max(8+head+body, got)]; len(rest) > 0 {
		if _, err := io.ReadFull(c.Socket, rest); err != nil {
			return nil, err
		}
	}
	a.JSON, a.Body = b[8:8+head], b[8+head:8+head+body]
	return a, nil
}

func filesOf(oob []byte) ([]*os.File, error) {
	if len(oob) == 0 {
		return nil, nil
	}
	messages, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return nil, err
	}
	var files []*os.File
	for i := range messages {
		fds, err := unix.ParseUnixRights(&messages[i])
		if err != nil {
			return nil, err
		}
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "descriptor"))
		}
	}
	return files, nil
}

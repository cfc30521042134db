package barefuse

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"golang.org/x/sys/unix"
)

// A request is a node ID, an offset and a length, of 8 bytes each. Its answer is the bytes alone.
// A connection carries one request at a time.
const requestSize = 24

// maxRead is the most bytes that the kernel asks a mount for.
const maxRead = 1 << 20

func parseURL(url string) (address string, withTLS bool, _ error) {
	scheme, address, _ := strings.Cut(url, "://")
	if scheme != "tcp" && scheme != "tls" {
		return "", false, fmt.Errorf("%q: want tcp://IP:PORT or tls://IP:PORT", url)
	}
	return address, scheme == "tls", nil
}

// socket is a connection whose calls block their thread, which costs less than Go's poller does.
type socket struct {
	net.Conn // closed; crypto/tls wants its other methods

	fd int
	// readFlags is MSG_WAITALL where every read is for bytes that are sure to come.
	readFlags int
}

// newSocket takes a TCP connection away from the poller.
func newSocket(c net.Conn, withTLS bool) (*socket, error) {
	defer c.Close()
	raw, err := c.(*net.TCPConn).SyscallConn() //nolint:forcetypeassert // the network is "tcp"
	if err != nil {
		return nil, err
	}
	s := &socket{Conn: c}
	if !withTLS {
		s.readFlags = unix.MSG_WAITALL
	}
	controlErr := raw.Control(func(fd uintptr) { s.fd, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err := errors.Join(controlErr, err); err != nil {
		return nil, err
	}
	return s, unix.SetNonblock(s.fd, false)
}

func (s *socket) Read(p []byte) (int, error) {
	for {
		switch n, _, err := unix.Recvfrom(s.fd, p, s.readFlags); {
		case n == 0:
			return 0, io.EOF
		case !errors.Is(err, unix.EINTR):
			return max(n, 0), err
		}
	}
}

func (s *socket) Write(p []byte) (int, error) {
	return send(len(p), func(sent int) (int, error) { return unix.Write(s.fd, p[sent:]) })
}

func (s *socket) sendfile(file int, off int64, n int) error {
	_, err := send(n, func(sent int) (int, error) { return unix.Sendfile(s.fd, file, &off, n-sent) })
	return err
}

// send repeats a system call, which a signal may cut short, until it has sent n bytes.
func send(n int, call func(sent int) (int, error)) (sent int, _ error) {
	for sent < n {
		switch k, err := call(sent); {
		case k > 0:
			sent += k
		case err == nil:
			return sent, io.ErrUnexpectedEOF
		case !errors.Is(err, unix.EINTR):
			return sent, err
		}
	}
	return sent, nil
}

func (s *socket) Close() error { return unix.Close(s.fd) }

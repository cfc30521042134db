package barefuse

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// server answers the requests of remote mounts, with a thread for each connection.
type server struct {
	files []*os.File  // by ID - 1, open until the process ends
	tls   *tls.Config // nil: it sends by sendfile
}

func serve(ctx context.Context, t *tree, url string) error {
	address, withTLS, err := parseURL(url)
	if err != nil {
		return err
	}
	s := &server{}
	if withTLS {
		if s.tls, err = selfSigned(); err != nil {
			return err
		}
	}
	for _, n := range t.nodes {
		f, err := os.Open(n.path)
		if err != nil {
			return err
		}
		s.files = append(s.files, f)
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	var connections sync.WaitGroup
	defer connections.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = l.Close() })
	for {
		c, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
		connections.Go(func() {
			if err := s.answer(ctx, c); !errors.Is(err, io.EOF) {
				fmt.Fprintln(os.Stderr, "serve", c.RemoteAddr(), err)
			}
		})
	}
}

// answer serves one connection until it ends.
func (s *server) answer(ctx context.Context, accepted net.Conn) error {
	sock, err := newSocket(accepted, s.tls != nil)
	if err != nil {
		return err
	}
	defer sock.Close()
	defer context.AfterFunc(ctx, func() { _ = unix.Shutdown(sock.fd, unix.SHUT_RDWR) })()
	var c net.Conn = sock
	reply := func(f *os.File, off int64, n int) error { return sock.sendfile(int(f.Fd()), off, n) }
	if s.tls != nil {
		c = tls.Server(sock, s.tls)
		buf := make([]byte, maxRead)
		reply = func(f *os.File, off int64, n int) error {
			_, err := f.ReadAt(buf[:n], off)
			if err == nil {
				_, err = c.Write(buf[:n])
			}
			return err
		}
	}
	le, request := binary.LittleEndian, make([]byte, requestSize)
	for {
		if _, err := io.ReadFull(c, request); err != nil {
			return err
		}
		if err := reply(s.files[le.Uint64(request)-1], int64(le.Uint64(request[8:])), int(le.Uint64(request[16:]))); err != nil {
			return err
		}
	}
}

func selfSigned() (*tls.Config, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	var empty x509.Certificate
	der, err := x509.CreateCertificate(rand.Reader, &empty, &empty, public, private)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}, err
}

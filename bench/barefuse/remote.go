package barefuse

import (
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/block"
)

// remote gets the bytes of a tree's files from a server. The thread that serves a FUSE request sends
// it on, and reads the answer into the reply's buffer.
type remote struct {
	*tree

	url  string
	idle chan net.Conn
}

func newRemote(t *tree, url string) *remote {
	return &remote{tree: t, url: url, idle: make(chan net.Conn, 1024)}
}

// Open implements gofuse.RawFileSystem.
func (*remote) Open(_ <-chan struct{}, _ *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	out.OpenFlags = gofuse.FOPEN_KEEP_CACHE | gofuse.FOPEN_NOFLUSH
	return gofuse.OK
}

// Read implements gofuse.RawFileSystem.
func (r *remote) Read(_ <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	n := r.nodes[in.NodeId-1]
	buf = buf[:min(uint64(len(buf)), n.attr.Size-min(in.Offset, n.attr.Size))]
	if err := r.fetch(in.NodeId, in.Offset, buf); err != nil {
		fmt.Fprintf(os.Stderr, "read %s from %s: %v\n", n.path, r.url, err)
		return nil, gofuse.EIO
	}
	block.Checksum(buf) // no cache can do without one
	return gofuse.ReadResultData(buf), gofuse.OK
}

func (r *remote) fetch(id, off uint64, buf []byte) error {
	c, err := r.connection()
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	if _, err = c.Write(le.AppendUint64(le.AppendUint64(le.AppendUint64(make([]byte, 0, requestSize), id), off), uint64(len(buf)))); err == nil {
		_, err = io.ReadFull(c, buf)
	}
	if err == nil {
		select {
		case r.idle <- c:
			return nil
		default:
		}
	}
	_ = c.Close()
	return err
}

func (r *remote) connection() (net.Conn, error) {
	select {
	case c := <-r.idle:
		return c, nil
	default:
	}
	address, withTLS, err := parseURL(r.url)
	if err != nil {
		return nil, err
	}
	c, err := net.Dial("tcp", address) //nolint:noctx // the server is on this machine
	if err != nil {
		return nil, err
	}
	s, err := newSocket(c, withTLS)
	if err != nil || !withTLS {
		return s, err
	}
	return tls.Client(s, &tls.Config{InsecureSkipVerify: true}), nil // only the cipher's cost is of interest
}

package httpd

import (
	"context"
	"io"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/internal/sendfile"
)

const (
	// Chunk is how much of a file is read, written, or sent from a local file at once.
	Chunk = 1 << 20
	// LendWorth is the size from which bytes are sent from a local file.
	LendWorth = 64 << 10
	// seekTimeout bounds the search for a local file: a worker that hangs is no reason to
	// wait while others can serve.
	seekTimeout = 100 * time.Millisecond
)

// File is one version of an open file.
type File interface {
	Entry() *client.Entry
	// SeekLocal looks for a local file with all bytes of the version, for ReadOrLend to use.
	SeekLocal(ctx context.Context)
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	// ReadOrLend is like ReadAtContext, but may return a Loan instead of copying the n bytes into p.
	ReadOrLend(ctx context.Context, p []byte, off int64) (n int, l Loan, err error)
}

// Loan locates the bytes of one read in a local file. It is valid until Release.
type Loan interface {
	FD() int
	Offset() int64
	Release()
}

// SDKFile is the File of the SDK.
type SDKFile struct{ *client.File }

// SeekLocal implements File.
func (f SDKFile) SeekLocal(ctx context.Context) {
	if d, err := f.Descriptor(ctx); err == nil { // else the worker serves
		f.UseDescriptor(d)
	}
}

// ReadOrLend implements File.
func (f SDKFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, Loan, error) {
	n, l, err := f.File.ReadOrLend(ctx, p, off)
	if l == nil {
		return n, nil, err
	}
	return n, l, err
}

// Sent counts bytes of files by whether they left a local file without being copied.
type Sent struct{ Lent, Copied int64 }

// Response is where Send sends.
type Response struct {
	W io.Writer
	// Begin sends the status and the headers.
	Begin func() error
	Sent  *Sent
}

// Buffer returns one of a Chunk, which the caller gives to Reuse.
func (s *Server) Buffer() *[]byte {
	if buf, ok := s.chunks.Get().(*[]byte); ok {
		return buf
	}
	return new(make([]byte, Chunk))
}

// Reuse takes a Buffer back.
func (s *Server) Reuse(buf *[]byte) { s.chunks.Put(buf) }

// Send sends a part of a file, which is not empty. It reads the first bytes before it begins the
// response, so that a failure gets a status. ctx is that of the request.
func (s *Server) Send(ctx context.Context, to Response, f File, part block.Extent) error {
	buf := s.Buffer()
	defer s.Reuse(buf)
	mayLend := part.Length >= LendWorth && sendfile.Keeps(f.Entry().BlockSize)
	if mayLend {
		soon, cancel := context.WithTimeout(ctx, seekTimeout)
		f.SeekLocal(soon)
		cancel()
		mayLend = !PeerOf(ctx).TLS
	}
	for off := part.Offset; off < part.End(); off += Chunk {
		p := (*buf)[:min(part.End()-off, Chunk)]
		var n int
		var loan Loan
		var err error
		if mayLend {
			n, loan, err = f.ReadOrLend(ctx, p, off)
		} else {
			n, err = f.ReadAtContext(ctx, p, off)
		}
		if err = filled(n, len(p), err); err == nil && off == part.Offset {
			err = to.Begin()
		}
		switch {
		case err == nil && loan != nil:
			err = to.sendLent(ctx, f, loan, p, off)
		case err == nil:
			err = to.write(p)
		case loan != nil:
			loan.Release()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// filled returns why a read was short, or nil if it was not: any error then only means that the
// file ends there. An error that wraps io.EOF may come from a connection.
func filled(n, want int, err error) error {
	switch {
	case n == want:
		return nil
	case err == nil || err == io.EOF: //nolint:errorlint // see above
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}

func (to Response) write(p []byte) error {
	n, err := to.W.Write(p)
	to.Sent.Copied += int64(n)
	return err
}

// sendLent sends the len(p) bytes at off of f from loan. If that fails, it reads the rest into p.
func (to Response) sendLent(ctx context.Context, f File, loan Loan, p []byte, off int64) error {
	from := lent{fd: loan.FD(), off: loan.Offset(), left: int64(len(p))}
	socket := socketOf(ctx)
	if socket != nil {
		socket.more = true
	}
	n, err := io.Copy(to.W, &from)
	if socket != nil {
		socket.more = false
	}
	loan.Release() // what waits in the socket's queue stays as it is, see sendfile.Keeps
	to.Sent.Lent += n
	if n == int64(len(p)) {
		return nil
	}
	if err != nil && !from.failed {
		return err
	}
	p = p[n:]
	read, err := f.ReadAtContext(ctx, p, off+n)
	if err := filled(read, len(p), err); err != nil {
		return err
	}
	return to.write(p)
}

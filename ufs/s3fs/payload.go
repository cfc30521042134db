package s3fs

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"

	"millrace/ufs"
	"millrace/ufs/ufslimit"
)

// A body is read and sent in chunks. With a checksum they are framed as "aws-chunked",
// which puts the checksum behind them, so that the body is read only once.
const (
	chunkSize = 256 << 10
	frameSize = chunkSize + 128 // with room for the chunk's head and the trailer

	checksumHeader = "x-amz-checksum-crc32c"
	lineEnd        = "\r\n"
)

// frames lends buffers for one chunk.
type frames struct{ pool sync.Pool }

func (f *frames) get() *[frameSize]byte {
	if buf, ok := f.pool.Get().(*[frameSize]byte); ok {
		return buf
	}
	return new([frameSize]byte)
}

// payload is the body of a request. It travels past the SDK in the request's context,
// since the SDK would hash it or copy it in small pieces.
type payload struct {
	body     io.ReaderAt
	size     int64
	checksum bool

	// mu guards what follows, and the readers: the transport may still be reading when
	// the answer has come.
	mu    sync.Mutex
	ended bool
	err   error // of body
}

type payloadKey struct{}

func chunkHead(n int64) string { return strconv.FormatInt(n, 16) + lineEnd }

func trailer(sum uint32) string {
	text := base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, sum))
	return chunkHead(0) + checksumHeader + ":" + text + lineEnd + lineEnd
}

// describe sets the headers that announce the payload. It returns its length on the wire,
// and what is signed in place of its hash.
func (p *payload) describe(h http.Header) (length int64, hash string) {
	if !p.checksum {
		return p.size, "UNSIGNED-PAYLOAD"
	}
	encoding := "aws-chunked"
	if own := h.Get("Content-Encoding"); own != "" {
		encoding += "," + own
	}
	h.Set("Content-Encoding", encoding)
	h.Set("X-Amz-Trailer", checksumHeader)
	h.Set("X-Amz-Decoded-Content-Length", strconv.FormatInt(p.size, 10))
	length = p.size + p.size/chunkSize*int64(len(chunkHead(chunkSize)+lineEnd)) + int64(len(trailer(0)))
	if rest := p.size % chunkSize; rest > 0 {
		length += int64(len(chunkHead(rest) + lineEnd))
	}
	return length, "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
}

// end stops all reading of the body, and returns what the request failed with: the
// error of the body if it had one, and else err.
func (p *payload) end(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	if p.err != nil {
		return p.err
	}
	return err
}

// payloadReader yields a payload once.
type payloadReader struct {
	*payload
	frames *frames
	buf    *[frameSize]byte // nil unless the transport reads less than a frame at a time
	rest   []byte           // of buf
	offset int64
	sum    uint32
	closed bool
}

// Read reads the next bytes.
func (r *payloadReader) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case len(r.rest) == 0 && r.offset == r.size:
		return 0, io.EOF
	case r.ended || r.closed:
		return 0, http.ErrBodyReadAfterClose
	case len(r.rest) > 0:
	case len(p) >= frameSize:
		n := len(r.frame(p))
		return n, r.err
	default:
		if r.buf == nil {
			r.buf = r.frames.get()
		}
		r.rest = r.frame(r.buf[:])
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, r.err
}

// frame puts the next chunk into buf and returns it, or sets r.err.
func (r *payloadReader) frame(buf []byte) []byte {
	n, head := min(chunkSize, r.size-r.offset), 0
	if r.checksum {
		head = copy(buf, chunkHead(n))
	}
	buf = buf[:head+int(n)]
	if err := ufs.ReadBody(r.body, buf[head:], r.offset); err != nil {
		r.err = err
		return nil
	}
	r.offset += n
	if !r.checksum {
		return buf
	}
	r.sum = crc32.Update(r.sum, crc32.MakeTable(crc32.Castagnoli), buf[head:])
	buf = append(buf, lineEnd...)
	if r.offset == r.size {
		buf = append(buf, trailer(r.sum)...)
	}
	return buf
}

// Close gives the buffer back.
func (r *payloadReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.buf != nil {
		r.frames.pool.Put(r.buf)
	}
	r.buf, r.closed = nil, true
	return nil
}

// sender gives requests their payloads, and more time to those that have the server
// move bytes before it answers.
type sender struct {
	next    *http.Transport
	patient *http.Transport
	limiter *ufslimit.Limiter
	frames  frames
}

// newSender also has the connections of next write whole frames.
func newSender(next *http.Transport, limiter *ufslimit.Limiter) *sender {
	s := &sender{next: next, patient: next.Clone(), limiter: limiter}
	s.patient.ResponseHeaderTimeout = copyTimeout
	dial := next.DialContext
	next.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &bulkConn{Conn: conn, frames: &s.frames}, nil
	}
	return s
}

// RoundTrip does one attempt.
func (s *sender) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Header.Get(copySourceHeader) != "" || req.Method == http.MethodPost && req.URL.Query().Has("uploadId") {
		return s.patient.RoundTrip(req)
	}
	ctx := req.Context()
	if p, ok := ctx.Value(payloadKey{}).(*payload); ok && p.size > 0 {
		req = req.WithContext(ctx)
		req.Body = s.limiter.Body(ctx, &payloadReader{payload: p, frames: &s.frames}, "")
	}
	return s.next.RoundTrip(req)
}

// bulkConn is a connection that writes bodies by frames, where net/http would allocate
// 32 KiB for each and write by these.
type bulkConn struct {
	net.Conn
	frames *frames
}

// ReadFrom sends what r yields.
func (c *bulkConn) ReadFrom(r io.Reader) (int64, error) {
	buf := c.frames.get()
	defer c.frames.pool.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{c.Conn}, r, buf[:])
}

package s3fs

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"sync"

	"millrace/internal/earlyanswer"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/ufslimit"
)

// A body is read and sent in chunks. With a trailing checksum they are framed as "aws-chunked".
const (
	chunkSize = 256 << 10
	frameSize = chunkSize + 128 // with space for the chunk's head and the trailer

	checksumHeader  = "x-amz-checksum-crc32c"
	encodingHeader  = "Content-Encoding"
	chunkedEncoding = "aws-chunked"
	lineEnd         = "\r\n"
)

// checksum says where the CRC32C of a body is sent. It does more than find damage: some
// servers store what has arrived of a body that was cut off, unless they have its checksum.
type checksum uint8

const (
	leading     checksum = iota // in a header, for which the body is read twice
	trailing                    // behind the body
	unannounced                 // the same, without Content-Encoding, which some servers would keep with the object
	unchecked                   // nowhere
)

// lesser returns what to try when a server does not understand c.
func (c checksum) lesser() checksum {
	switch c {
	case trailing:
		return unannounced
	case unannounced:
		return leading
	default:
		return unchecked
	}
}

// framed reports whether the body is sent as "aws-chunked".
func (c checksum) framed() bool { return c == trailing || c == unannounced }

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
	checksum checksum
	frames   *frames

	// mu guards what follows, and the readers: the transport may still be reading when
	// the answer has come.
	mu    sync.Mutex
	ended bool
	err   error // of body
}

type payloadKey struct{}

func chunkHead(n int64) string { return strconv.FormatInt(n, 16) + lineEnd }

func sumText(sum uint32) string {
	return base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, sum))
}

func trailer(sum uint32) string {
	return chunkHead(0) + checksumHeader + ":" + sumText(sum) + lineEnd + lineEnd
}

// describe sets the headers that announce the payload. It returns its length on the wire,
// and what is signed in place of its hash.
func (p *payload) describe(ctx context.Context, h http.Header) (length int64, hash string, err error) {
	if p.checksum == leading {
		r, buf := &payloadReader{payload: p}, p.frames.get()
		defer p.frames.pool.Put(buf)
		for err == nil && r.offset < p.size {
			_, err = r.Read(buf[:])
			err = cmp.Or(err, ctx.Err())
		}
		h.Set(checksumHeader, sumText(r.sum))
	}
	if !p.checksum.framed() {
		return p.size, "UNSIGNED-PAYLOAD", err
	}
	if p.checksum == trailing {
		h.Set(encodingHeader, chunkedEncoding)
	}
	h.Set("X-Amz-Trailer", checksumHeader)
	h.Set("X-Amz-Decoded-Content-Length", strconv.FormatInt(p.size, 10))
	length = p.size + p.size/chunkSize*int64(len(chunkHead(chunkSize)+lineEnd)) + int64(len(trailer(0)))
	if rest := p.size % chunkSize; rest > 0 {
		length += int64(len(chunkHead(rest) + lineEnd))
	}
	return length, "STREAMING-UNSIGNED-PAYLOAD-TRAILER", nil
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
	if r.checksum.framed() {
		head = copy(buf, chunkHead(n))
	}
	buf = buf[:head+int(n)]
	if err := ufs.ReadBody(r.body, buf[head:], r.offset); err != nil {
		r.err = err
		return nil
	}
	r.offset += n
	r.sum = crc32.Update(r.sum, crc32.MakeTable(crc32.Castagnoli), buf[head:])
	if !r.checksum.framed() {
		return buf
	}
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
	slow    *http.Transport
	limiter *ufslimit.Limiter
	frames  frames
}

// newSender also has the connections of next write whole frames, and hear early refusals.
func newSender(next *http.Transport, limiter *ufslimit.Limiter) *sender {
	s := &sender{next: next, slow: next.Clone(), limiter: limiter}
	s.slow.ResponseHeaderTimeout = objhttp.CopyTimeout
	dial := earlyanswer.Dial(next.DialContext)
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
	ctx := req.Context()
	if p, ok := ctx.Value(payloadKey{}).(*payload); ok && p.size > 0 {
		req = req.WithContext(ctx)
		req.Body = s.limiter.Body(ctx, &payloadReader{payload: p}, "")
	}
	next := s.next
	if req.Header.Get(copySourceHeader) != "" || req.Method == http.MethodPost && req.URL.Query().Has("uploadId") {
		next = s.slow
	}
	resp, err := next.RoundTrip(req)
	if err == nil && resp.StatusCode == http.StatusPreconditionFailed && req.Method != http.MethodGet && req.Method != http.MethodHead {
		// After this answer MinIO closes the connection without notice, and the outcome of the next change on it
		// would be unknown. net/http drops a connection whose answer is not read, unless that is short enough to drain.
		resp.ContentLength = math.MaxInt64
		_ = resp.Body.Close() // the status says it all
		resp.Body, resp.ContentLength = http.NoBody, 0
	}
	return resp, err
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

package s3

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"

	"millrace/gateway/internal/httpd"
)

// maxPayload is the most that one request may bring, as with S3.
const maxPayload = 5 << 30

// payload is the bytes of an object, a part or a document, and the digests that they must have.
type payload struct {
	from io.Reader
	size int64

	md5, sha256 []byte // nil: none was sent
	// sum is the checksum that was sent. With an algorithm alone, it is calculated.
	sum    sumValue
	hashes map[checksum]hash.Hash
}

// payloadOf prepares to read the body of a signed request.
func (s *Server) payloadOf(c *call) (*payload, error) {
	p := &payload{from: requestBody{c, s.http.Body(c.w, c.r)}, size: c.r.ContentLength}
	h := c.r.Header
	trailing, err := p.expect(h, c.op)
	if err != nil {
		return nil, err
	}
	switch c.sig.payload {
	case signedChunks, signedTrailer, unsignedChunks:
		p.from = newChunkReader(p.from, c.sig, trailing)
		if p.size, err = strconv.ParseInt(h.Get("X-Amz-Decoded-Content-Length"), 10, 64); err != nil {
			p.size = -1
		}
	default:
		if trailing != nil || h.Get("X-Amz-Decoded-Content-Length") != "" {
			return nil, invalid(codeInvalidRequest, "A body in chunks needs an x-amz-content-sha256 that begins with STREAMING-.")
		}
		if c.sig.payload == unsignedPayload {
			break
		}
		if p.sha256, err = hex.DecodeString(c.sig.payload); err != nil || len(p.sha256) != sha256.Size {
			return nil, invalid(codeInvalidArg, "x-amz-content-sha256 must be a SHA-256 sum, or one of "+
				unsignedPayload+", "+unsignedChunks+", "+signedChunks+" and "+signedTrailer+".")
		}
		p.calculate(sumSHA256)
	}
	switch {
	case p.size < 0:
		return nil, &apiError{status: http.StatusLengthRequired, code: "MissingContentLength", message: "You must provide the Content-Length HTTP header."}
	case p.size > maxPayload:
		return nil, tooLarge(p.size, maxPayload)
	}
	return p, nil
}

// expect records the digests in the headers. If they announce a trailing checksum, it returns
// where to store that.
func (p *payload) expect(h http.Header, op operation) (trailing *sumValue, err error) {
	if values, ok := h["Content-Md5"]; ok {
		if p.md5, ok = sumMD5.decode(strings.Join(values, ",")); !ok {
			return nil, invalid("InvalidDigest", "The Content-Md5 you specified is not valid.")
		}
		p.calculate(sumMD5)
	}
	if op == opComplete {
		return nil, nil // its checksum is that of the object
	}
	if p.sum, err = sumIn(h); err != nil {
		return nil, err
	}
	announced := h.Get("X-Amz-Trailer")
	switch name, isSum := strings.CutPrefix(http.CanonicalHeaderKey(announced), checksumPrefix); {
	case announced != "" && p.sum.algorithm != "":
		return nil, severalChecksums()
	case announced != "":
		if p.sum.algorithm, err = parseChecksum(name); err != nil || !isSum || name == "" {
			return nil, invalid(codeInvalidRequest, "The value specified in the x-amz-trailer header is not supported")
		}
		return &p.sum, nil
	case p.sum.algorithm != "":
		if _, ok := p.sum.algorithm.decode(p.sum.text); !ok {
			return nil, invalid(codeInvalidRequest, "Value for "+p.sum.algorithm.header()+" header is invalid.")
		}
	}
	return nil, nil
}

// calculate adds a digest to those that are calculated, unless it is among them.
func (p *payload) calculate(a checksum) {
	if p.hashes == nil {
		p.hashes = map[checksum]hash.Hash{}
	}
	if a != "" && p.hashes[a] == nil {
		p.hashes[a] = a.hash()
	}
}

// etag returns the MD5 sum of what was transferred, which must have been calculated.
func (p *payload) etag() string { return hex.EncodeToString(p.hashes[sumMD5].Sum(nil)) }

// transfer writes at most p.size bytes. It returns nil if these were all, and all digests hold.
func (s *Server) transfer(to io.Writer, p *payload) error {
	buf := s.http.Buffer()
	defer s.http.Reuse(buf)
	p.calculate(p.sum.algorithm)
	for left := p.size; left > 0; left -= httpd.Chunk {
		b := (*buf)[:min(left, httpd.Chunk)]
		if _, err := io.ReadFull(p.from, b); isEnd(err) {
			return wrongLength()
		} else if err != nil {
			return err
		}
		for _, h := range p.hashes {
			h.Write(b)
		}
		if _, err := to.Write(b); err != nil {
			return err
		}
	}
	if _, err := io.ReadFull(p.from, (*buf)[:1]); !isEnd(err) {
		return cmp.Or(err, wrongLength())
	}
	return p.verify()
}

func isEnd(err error) bool {
	return err == io.EOF || err == io.ErrUnexpectedEOF //nolint:errorlint // a wrapped one comes from a connection to a worker
}

func (p *payload) verify() error {
	if p.sha256 != nil {
		if got := p.hashes[sumSHA256].Sum(nil); !bytes.Equal(got, p.sha256) {
			return invalid("XAmzContentSHA256Mismatch", "The provided 'x-amz-content-sha256' header does not match what was computed.",
				detail{"ClientComputedContentSHA256", hex.EncodeToString(p.sha256)}, detail{"S3ComputedContentSHA256", hex.EncodeToString(got)})
		}
	}
	if p.md5 != nil && !bytes.Equal(p.hashes[sumMD5].Sum(nil), p.md5) {
		return invalid("BadDigest", "The Content-MD5 you specified did not match what we received.")
	}
	if a := p.sum.algorithm; a != "" {
		got := base64.StdEncoding.EncodeToString(p.hashes[a].Sum(nil))
		if p.sum.text != "" && p.sum.text != got {
			return a.mismatch()
		}
		p.sum.text = got
	}
	return nil
}

// requestBody counts the body of a request, and has the errors that S3 clients know.
type requestBody struct {
	c    *call
	from io.Reader
}

// Read implements io.Reader.
func (b requestBody) Read(p []byte) (int, error) {
	n, err := b.from.Read(p)
	b.c.received += int64(n)
	switch {
	case err == nil, errors.Is(err, io.EOF):
	case errors.Is(err, os.ErrDeadlineExceeded):
		return 0, invalid("RequestTimeout", "Your socket connection to the server was not read from or written to within the timeout period.")
	default:
		return 0, incompleteBody()
	}
	return n, err
}

func incompleteBody() error {
	return invalid("IncompleteBody", "The request body terminated unexpectedly")
}

func wrongLength() error {
	return invalid("IncompleteBody", "You did not provide the number of bytes specified by the Content-Length HTTP header")
}

func malformedXML() error {
	return invalid("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema.")
}

func tooLarge(size, most int64) error {
	return invalid("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size",
		numbered("ProposedSize", size), numbered("MaxSizeAllowed", most))
}

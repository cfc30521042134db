package s3

import (
	"bufio"
	"encoding/xml"
	"errors"
	"io"
)

const (
	// maxDocument bounds XML in a request: 10,000 parts with their checksums fit.
	maxDocument = 4 << 20
	// maxElement bounds a child of the document's root, with all that is in it. The longest key
	// fits, also with each character escaped.
	maxElement = 16 << 10
)

var errTooMuch = errors.New("the document has more than is allowed")

// elementFunc decodes or skips one child of a document's root. It counts what it keeps.
type elementFunc func(*xml.Decoder, *xml.StartElement) error

// readDocument parses the XML in the body of a request while it arrives. What element was given
// must not be used unless readDocument returns nil: only then has the body been verified.
func (s *Server) readDocument(c *call, element elementFunc) error {
	p, err := s.payloadOf(c)
	if err != nil {
		return err
	}
	if p.size > maxDocument {
		return invalid("MaxMessageLengthExceeded", "Your request was too big.")
	}
	p.calculate(p.sum.algorithm)
	body := &payloadReader{p: p}
	malformed := parseDocument(body, element)
	if body.err != nil {
		return body.err
	}
	if err := s.transfer(io.Discard, p); err != nil { // the rest, and the digests
		return err
	}
	if malformed != nil {
		return malformedXML()
	}
	return nil
}

// payloadReader reads the start of a payload, and leaves the rest to transfer.
type payloadReader struct {
	p   *payload
	err error // of the body, as opposed to its XML
}

// Read implements io.Reader.
func (r *payloadReader) Read(b []byte) (int, error) {
	if r.p.size == 0 {
		return 0, io.EOF
	}
	n, err := r.p.from.Read(b[:min(int64(len(b)), r.p.size)])
	r.p.size -= int64(n)
	for _, h := range r.p.hashes {
		h.Write(b[:n])
	}
	if !isEnd(err) { // transfer reports an early end
		r.err = err
	}
	return n, err
}

// parseDocument calls element for each child of the root, and reads nothing after the root's end.
func parseDocument(from io.Reader, element elementFunc) error {
	in := &elementReader{Reader: bufio.NewReader(from)}
	d := xml.NewDecoder(in)
	for inRoot := false; ; {
		in.left = maxElement
		token, err := d.Token()
		if err != nil {
			return err
		}
		switch t := token.(type) {
		case xml.StartElement:
			if !inRoot {
				inRoot = true
			} else if err := element(d, &t); err != nil {
				return err
			}
		case xml.EndElement:
			return nil
		}
	}
}

// elementReader fails after a number of bytes. That bounds what the decoder builds of a text, of
// attributes and of nested elements.
type elementReader struct {
	*bufio.Reader

	left int
}

// ReadByte implements io.ByteReader, which is all that the decoder uses.
func (r *elementReader) ReadByte() (byte, error) {
	if r.left--; r.left < 0 {
		return 0, errTooMuch
	}
	return r.Reader.ReadByte()
}

package s3

import (
	"bufio"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"strconv"
	"strings"
)

// The values of x-amz-content-sha256 that announce the encoding aws-chunked.
const (
	signedChunks   = "STREAMING-" + algorithm + "-PAYLOAD"
	signedTrailer  = signedChunks + "-TRAILER"
	unsignedChunks = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
)

// maxTrailerLines bounds the lines after the last chunk, empty ones included.
const maxTrailerLines = 8

// chunkReader decodes aws-chunked. It hands out a chunk's bytes before it has checked their
// signature, so none may be trusted until it has returned io.EOF.
type chunkReader struct {
	in      *bufio.Reader // its size bounds a line
	sig     *signature
	trailer *sumValue // announced; its text is filled in at the end. nil: none

	hash     hash.Hash // of the current chunk; nil if chunks are not signed
	previous string    // each signature covers the one before
	claimed  string    // the signature of the current chunk
	left     int64     // of the current chunk
	begun    bool
	err      error
}

func newChunkReader(r io.Reader, sig *signature, trailer *sumValue) *chunkReader {
	c := &chunkReader{in: bufio.NewReader(r), sig: sig, trailer: trailer, previous: sig.value}
	if sig.payload != unsignedChunks {
		c.hash = sha256.New()
	}
	return c
}

// Read implements io.Reader.
func (c *chunkReader) Read(p []byte) (n int, err error) {
	if c.err == nil && c.left == 0 {
		c.err = c.next()
	}
	if c.err != nil {
		return 0, c.err
	}
	n, c.err = c.in.Read(p[:min(int64(len(p)), c.left)])
	if errors.Is(c.err, io.EOF) {
		c.err = incompleteBody()
	}
	c.left -= int64(n)
	if c.hash != nil {
		c.hash.Write(p[:n])
	}
	return n, c.err
}

// next ends the current chunk and begins another. After the last it returns io.EOF.
func (c *chunkReader) next() error {
	if c.begun {
		if rest, err := c.line(); err != nil {
			return err
		} else if rest != "" {
			return incompleteBody()
		}
		if err := c.verifyChunk(); err != nil {
			return err
		}
	}
	head, err := c.line()
	if err != nil {
		return err
	}
	head, c.claimed, _ = strings.Cut(head, ";chunk-signature=")
	size, err := strconv.ParseUint(head, 16, 63)
	if err != nil {
		return incompleteBody()
	}
	if c.left, c.begun = int64(size), true; size > 0 {
		return nil
	}
	if err := c.verifyChunk(); err != nil {
		return err
	}
	if err := c.readTrailer(); err != nil {
		return err
	}
	return io.EOF
}

// line returns the next line without its end.
func (c *chunkReader) line() (string, error) {
	b, err := c.in.ReadSlice('\n')
	if errors.Is(err, io.EOF) || errors.Is(err, bufio.ErrBufferFull) {
		err = incompleteBody()
	}
	return strings.TrimSuffix(strings.TrimSuffix(string(b), "\n"), "\r"), err
}

func (c *chunkReader) verifyChunk() error { return c.verify("-PAYLOAD", emptyPayload+"\n") }

// verify compares the claimed signature with that of what was hashed since the one before.
func (c *chunkReader) verify(kind, middle string) error {
	if c.hash == nil {
		return nil
	}
	text := algorithm + kind + "\n" + c.sig.time + "\n" + strings.Join(c.sig.scope, "/") + "\n" +
		c.previous + "\n" + middle + hex.EncodeToString(c.hash.Sum(nil))
	c.hash.Reset()
	if c.previous = hex.EncodeToString(sum(c.sig.key, text)); !hmac.Equal([]byte(c.previous), []byte(c.claimed)) {
		return wrongSignature()
	}
	return nil
}

// readTrailer reads to the end of the body. Clients differ in where they put empty lines.
func (c *chunkReader) readTrailer() error {
	c.claimed = ""
	for range maxTrailerLines {
		if _, err := c.in.Peek(1); errors.Is(err, io.EOF) {
			return c.verifyTrailer()
		} else if err != nil {
			return err
		}
		line, err := c.line()
		if err != nil {
			return err
		}
		switch name, value, _ := strings.Cut(line, ":"); {
		case line == "":
		case strings.EqualFold(name, "x-amz-trailer-signature"):
			c.claimed = strings.TrimSpace(value)
		case c.trailer != nil && c.trailer.text == "" && strings.EqualFold(name, c.trailer.algorithm.header()):
			c.trailer.text = strings.TrimSpace(value)
		default:
			return malformedTrailer()
		}
	}
	return malformedTrailer()
}

func (c *chunkReader) verifyTrailer() error {
	switch {
	case c.trailer == nil:
		return nil
	case c.trailer.text == "":
		return malformedTrailer()
	case c.hash != nil:
		c.hash.Write([]byte(c.trailer.algorithm.header() + ":" + c.trailer.text + "\n"))
	}
	if _, ok := c.trailer.algorithm.decode(c.trailer.text); !ok {
		return invalid(codeInvalidRequest, "Value for "+c.trailer.algorithm.header()+" trailing header is invalid.")
	}
	return c.verify("-TRAILER", "")
}

func malformedTrailer() error {
	return invalid("MalformedTrailerError", "The request contained trailing data that was not well-formed or did not conform to our published schema.")
}

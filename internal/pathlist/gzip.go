package pathlist

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
)

const (
	gzipMagic = "\x1f\x8b"

	// Real lists expand some 50 times, and gzip's limit is 1,032.
	maxExpansion  = 500
	freeExpansion = 4 << 20 // bytes to which anything may expand
)

// decompressed returns the bytes of r, without one layer of gzip if it has that.
func decompressed(r io.Reader) (io.Reader, error) {
	g := &gunzip{in: counter{Reader: r}}
	in := bufio.NewReader(&g.in)
	magic, err := in.Peek(len(gzipMagic))
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if string(magic) != gzipMagic {
		return in, nil
	}
	if g.out.Reader, err = gzip.NewReader(in); err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	return g, nil
}

// gunzip reads compressed data, and refuses a decompression bomb.
type gunzip struct{ in, out counter }

func (g *gunzip) Read(p []byte) (int, error) {
	if g.out.bytes > freeExpansion+maxExpansion*g.in.bytes {
		return 0, fmt.Errorf("it expands to more than %d times its size: if it is a list, decompress it first", maxExpansion)
	}
	n, err := g.out.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("decompress: %w", err)
	}
	return n, err
}

type counter struct {
	io.Reader

	bytes int64
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.bytes += int64(n)
	return n, err
}

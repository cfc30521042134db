package objhttp

import (
	"cmp"
	"context"
	"hash"
	"io"
	"net/http"
	"sync"

	"millrace/ufs"
)

// Body is that of one request. The transport may still be reading it when the answer has come.
type Body struct {
	*io.SectionReader

	source *io.SectionReader
	mu     sync.Mutex // guards the following, and reads of source
	ended  bool
	err    error
}

// NewBody returns the body with the bytes of source.
func NewBody(source *io.SectionReader) *Body {
	b := &Body{source: source}
	b.SectionReader = io.NewSectionReader(readerAt(b.read), 0, source.Size())
	return b
}

type readerAt func(p []byte, offset int64) (int, error)

func (f readerAt) ReadAt(p []byte, offset int64) (int, error) { return f(p, offset) }

func (b *Body) read(p []byte, offset int64) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return 0, http.ErrBodyReadAfterClose
	}
	if b.err = cmp.Or(b.err, ufs.ReadBody(b.source, p, offset)); b.err != nil {
		return 0, b.err
	}
	return len(p), nil
}

// Sum reads the whole body into h, so that the server can refuse one that was damaged or cut off.
func (b *Body) Sum(ctx context.Context, h hash.Hash) error {
	const piece = 256 << 10
	buf := make([]byte, min(piece, b.Size()))
	for offset := int64(0); offset < b.Size(); offset += piece {
		n, err := b.read(buf[:min(piece, b.Size()-offset)], offset)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		_, _ = h.Write(buf[:n]) // it cannot fail
	}
	return nil
}

// Close does nothing.
func (*Body) Close() error { return nil }

// End stops all reading, and returns what the request failed with: the error of the source if it had one,
// and else err.
func (b *Body) End(err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	return cmp.Or(b.err, err)
}

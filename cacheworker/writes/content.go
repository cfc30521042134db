package writes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sort"

	"millrace/block"
	"millrace/durable"
	"millrace/internal/errs"
)

// ReaderFunc is an io.ReaderAt that fills all of p, or fails.
type ReaderFunc func(p []byte, off int64) error

// ReadAt implements io.ReaderAt.
func (f ReaderFunc) ReadAt(p []byte, off int64) (int, error) {
	if err := f(p, off); err != nil {
		return 0, err
	}
	return len(p), nil
}

// content is the bytes of the new version: those in memory, a draft, pieces of a draft, or
// the end of one of these behind another base.
type content struct {
	size   int64
	memory []byte
	file   *durable.Draft
	pieces []piece

	tail       *content // its bytes from skip on follow the head bytes of the base
	head, skip int64
	creates    bool // its writer found no file
}

// piece is an extent of a draft, and where it begins in the file.
type piece struct {
	block.Extent

	at int64
}

// contentOf returns the content of a draft; pieces has offsets and lengths in turn.
func contentOf(file *durable.Draft, pieces []int64) (*content, error) {
	c, size := &content{file: file}, file.State().Size
	if len(pieces) == 0 {
		c.size = size
	}
	if len(pieces)%2 != 0 {
		return nil, errs.E(errs.Invalid, "", "", errors.New("a piece has no length"))
	}
	for i := 0; i+1 < len(pieces); i += 2 {
		e := block.Extent{Offset: pieces[i], Length: pieces[i+1]}
		if e.Offset < 0 || e.Length < 0 || e.Length > size-e.Offset || c.size+e.Length > block.MaxWritten {
			return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("the piece %v is not in the %d bytes that were written", e, size))
		}
		c.pieces = append(c.pieces, piece{e, c.size})
		c.size += e.Length
	}
	return c, nil
}

// plain reports whether the content is a draft as it is.
func (c *content) plain() bool { return c.file != nil && c.pieces == nil }

// unchanged reports whether all of e is the base's.
func (c *content) unchanged(e block.Extent) bool {
	return e.End() <= c.head || c.plain() && c.file.Unchanged(e)
}

// written reports whether all of e comes from the writer.
func (c *content) written(e block.Extent) bool {
	return e.Offset >= c.head && (!c.plain() || c.file.Written(e))
}

// appends reports whether the content is a base of this length, and bytes behind it.
func (c *content) appends(base int64) bool {
	rest := block.Extent{Offset: base, Length: c.size - base}
	return c.pieces == nil && c.unchanged(block.Extent{Length: base}) && (rest.Length == 0 || c.written(rest))
}

// appendedTo returns the content with a base of length head in place of its own, of length base.
func (c *content) appendedTo(head, base int64) *content {
	if c.tail != nil {
		c, base = c.tail, c.skip
	}
	return &content{size: head + c.size - base, tail: c, head: head, skip: base, creates: c.creates}
}

// read fills p, which lies within the content.
func (c *content) read(p []byte, off int64, base io.ReaderAt) error {
	switch {
	case len(p) == 0:
		return nil
	case c.tail != nil:
		n := min(int64(len(p)), max(c.head-off, 0))
		if n > 0 {
			if _, err := base.ReadAt(p[:n], off); err != nil {
				return err
			}
		}
		return c.tail.read(p[n:], off+n-c.head+c.skip, base)
	case c.file == nil:
		copy(p, c.memory[off:])
		return nil
	case c.plain():
		return c.file.Read(p, off, base)
	}
	for i := sort.Search(len(c.pieces), func(i int) bool { return c.pieces[i].at > off }) - 1; len(p) > 0; i++ {
		x := c.pieces[i]
		n := min(int64(len(p)), x.at+x.Length-off)
		if err := c.file.Read(p[:n], x.Offset+off-x.at, base); err != nil {
			return err
		}
		p, off = p[n:], off+n
	}
	return nil
}

// body returns e of the content for the under-store, whose reads count as progress.
func (d *draft) body(ctx context.Context, r request, c *content, e block.Extent) io.ReaderAt {
	base := ReaderFunc(func(p []byte, off int64) error {
		_, err := d.s.host.Reader(ctx, r.base(), false).ReadAt(p, off)
		return err
	})
	return d.transfer.Body(ctx, io.NewSectionReader(ReaderFunc(func(p []byte, off int64) error {
		err := c.read(p, off, base)
		_ = d.goOn() // it cancels a commit that nobody waits for
		return err
	}), e.Offset, e.Length), e.Length)
}

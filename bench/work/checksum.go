package work

import (
	"fmt"
	"hash/crc32"
	"io"

	"millrace/bench/rig"
)

const readSize = 1 << 20

// span is a range of an object.
type span struct {
	object rig.Object
	off, n int64
}

// extent is a span and the CRC-32 of what a reader got for it. Generating the expected bytes costs
// more than reading them, so that is left until the clock has stopped.
type extent struct {
	span

	crc uint32
}

func whole(o rig.Object) extent { return extent{object: o, n: o.Size} }

// Write adds the next bytes to the checksum.
func (e *extent) Write(p []byte) (int, error) {
	e.crc = crc32.Update(e.crc, crc32.IEEETable, p)
	return len(p), nil
}

// copyExactly copies to the end of r, which must have n bytes.
func copyExactly(w io.Writer, r io.Reader, n int64, buf []byte) error {
	got, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, buf) // so that both use buf
	if err == nil && got != n {
		err = fmt.Errorf("%d bytes of %d", got, n)
	}
	return err
}

// checksums remembers those of the true contents.
type checksums map[span]uint32

func (c checksums) verify(all []extent) error {
	buf := make([]byte, readSize)
	for _, e := range all {
		if _, known := c[e.span]; !known {
			var want extent
			if err := copyExactly(&want, io.NewSectionReader(e.object.Reader(), e.off, e.n), e.n, buf); err != nil {
				return err
			}
			c[e.span] = want.crc
		}
		if e.crc != c[e.span] {
			return fmt.Errorf("%s: wrong bytes among the %d at %d", e.object.Key, e.n, e.off)
		}
	}
	return nil
}

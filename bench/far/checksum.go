package main

import (
	"fmt"
	"hash/crc32"
	"io"

	"millrace/bench/rig"
)

const readSize = 1 << 20

// extent is a range of an object and the CRC-32 of what a reader got for it. Generating the
// expected bytes costs more than reading them, so that is left until the clock has stopped.
type extent struct {
	object rig.Object
	off, n int64
	crc    uint32
}

// readExtent reads a whole object from r.
func readExtent(o rig.Object, r io.Reader, buf []byte) (extent, error) {
	sum := crc32.NewIEEE()
	n, err := io.CopyBuffer(sum, struct{ io.Reader }{r}, buf) // a WriterTo would not use buf
	if err == nil && n != o.Size {
		err = fmt.Errorf("%s: %d bytes of %d", o.Key, n, o.Size)
	}
	return extent{object: o, n: n, crc: sum.Sum32()}, err
}

// verifyExtents compares the checksums with those of the objects' true contents.
func verifyExtents(all []extent) error {
	buf := make([]byte, readSize)
	for _, e := range all {
		content, want := rig.NewContent(e.object.Key, e.object.Size), uint32(0)
		for done := int64(0); done < e.n; done += readSize {
			p := buf[:min(readSize, e.n-done)]
			content.ReadAt(p, e.off+done)
			want = crc32.Update(want, crc32.IEEETable, p)
		}
		if e.crc != want {
			return fmt.Errorf("%s: wrong bytes among the %d at %d", e.object.Key, e.n, e.off)
		}
	}
	return nil
}

package transfer

import (
	"context"
	"errors"
	"io"

	"millrace/client"
)

// copyBuffer is the size of one read or write, in bytes.
const copyBuffer = 4 << 20

// CopyRange writes the bytes [offset, end) of f to w. It reads in large pieces, which the
// client fetches in parallel.
func CopyRange(ctx context.Context, w io.Writer, f *client.File, offset, end int64) error {
	if offset >= end {
		return nil
	}
	buf := make([]byte, min(copyBuffer, end-offset))
	for offset < end {
		n, err := f.ReadAtContext(ctx, buf[:min(int64(len(buf)), end-offset)], offset)
		if n > 0 {
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			offset += int64(n)
		}
		if err != nil && (!errors.Is(err, io.EOF) || offset < end) {
			return err
		}
	}
	return nil
}

// countingWriter reports the length of each successful write.
type countingWriter struct {
	w     io.Writer
	count func(int64)
}

func (c countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	if err == nil {
		c.count(int64(n))
	}
	return n, err
}

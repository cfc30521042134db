package route

import (
	"context"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// countedWire tells which requests were made.
type countedWire struct {
	plane

	did      []string
	openRead error
}

func (w *countedWire) Open(context.Context, *block.Ticket) (uint32, error) {
	w.did = append(w.did, "open")
	return 7, nil
}

func (w *countedWire) OpenRead(_ context.Context, _ *block.Ticket, p []byte, _ int64, _ blockio.ReadOptions) (uint32, error) {
	w.did = append(w.did, "open and read")
	clear(p)
	return 7, w.openRead
}

func (w *countedWire) ReadAt(_ context.Context, _ uint32, p []byte, _ int64, _ blockio.ReadOptions) (int, error) {
	w.did = append(w.did, "read")
	return len(p), nil
}

func (w *countedWire) CloseHandle(uint32) { w.did = append(w.did, "close") }

// The first read of a small file, or of a whole one, registers it in the same round trip.
func TestFirstRead(t *testing.T) {
	for name, tt := range map[string]struct {
		length, read int64
		openRead     error
		want         []string
	}{
		"small":                    {smallFile, 10, nil, []string{"open and read", "read"}},
		"large":                    {smallFile + 1, 10, nil, []string{"open", "read", "read"}},
		"large, whole":             {PieceSize, PieceSize, nil, []string{"open and read", "read"}},
		"large, one byte":          {1 << 40, 1, nil, []string{"open and read", "read"}},
		"a worker that fails once": {1000, 10, errs.Unavailable, []string{"open and read", "open and read"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := &countedWire{openRead: tt.openRead}
			c := newDataConn(w, 1)
			tk := &block.Ticket{FileID: block.FileID{1}, Length: tt.length}
			for range 2 {
				err := c.readAt(t.Context(), tk, make([]byte, tt.read), 0, blockio.ReadOptions{})
				if errors.Is(tt.openRead, errs.Unavailable) != (err != nil) {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(tt.want, w.did); diff != "" {
				t.Error(diff)
			}
		})
	}
}

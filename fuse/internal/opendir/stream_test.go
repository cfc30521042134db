package opendir

import (
	"context"
	"strconv"
	"testing"

	"millrace/fuse/internal/kernel"
	"millrace/internal/must"
)

// endless lists names that are their positions.
type endless struct{ Dir }

func (endless) List(_ context.Context, _ bool, to *Feeder) (bool, error) {
	for pos := firstListed; ; pos++ {
		if !to.Add(Listed{Name: strconv.Itoa(pos)}) {
			return false, nil
		}
	}
}

func TestWindowIsBounded(t *testing.T) {
	t.Parallel()
	d := &stream{dir: endless{}, req: kernel.NewRequests(t.Context()), base: firstListed}
	defer d.req.Workers.Wait()
	defer new(Table).close(d)
	for range 2 { // the second pass begins before the window
		must.OK(t, d.read(t.Context(), firstListed, func(l Listed, next uint64) bool {
			if l.Name != strconv.FormatUint(next-1, 10) || len(d.window) > 2*WindowSize+ChunkSize {
				t.Fatalf("position %d has %s, in a window of %d", next-1, l.Name, len(d.window))
			}
			return next < 5*WindowSize
		}))
	}
}

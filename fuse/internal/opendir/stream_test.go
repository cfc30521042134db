package opendir

import (
	"context"
	"strconv"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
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

func (endless) Describe(l Listed) gofuse.DirEntry { return gofuse.DirEntry{Name: l.Name} }

// failsOnce lists a, b and c and fails. Then a is gone, and d follows.
type failsOnce struct {
	endless

	failed *bool
}

func (f failsOnce) List(_ context.Context, _ bool, to *Feeder) (bool, error) {
	if *f.failed {
		return to.AddPage([]Listed{{Name: "b"}, {Name: "c"}, {Name: "d"}}), nil
	}
	*f.failed = true
	to.AddPage([]Listed{{Name: "a"}, {Name: "b"}, {Name: "c"}})
	return false, errs.Unavailable
}

func TestListingContinuesAfterAnError(t *testing.T) {
	t.Parallel()
	d := &stream{dir: failsOnce{failed: new(bool)}, req: kernel.NewRequests(t.Context()), base: firstListed}
	defer d.req.Workers.Wait()
	defer new(Table).close(d)
	got := ""
	for range 2 {
		must.OK(t, d.read(t.Context(), firstListed+uint64(len(got)), func(l Listed, _ uint64) bool {
			got += l.Name
			return true
		}))
	}
	if got != "abcd" {
		t.Errorf("it lists %q", got)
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

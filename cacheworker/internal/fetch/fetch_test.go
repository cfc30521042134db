package fetch

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"go.uber.org/goleak"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
	"millrace/tier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// pageOrigin has the pages before end, each filled with its number, and then fails with err.
type pageOrigin struct {
	end   int64
	err   error
	hold  chan struct{} // if set, reads wait until it is closed
	reads atomic.Int64
}

func (o *pageOrigin) Read(_ context.Context, req origin.Request, sink origin.Sink) (n int64, err error) {
	o.reads.Add(1)
	if o.hold != nil {
		<-o.hold
	}
	w, err := sink.Open(req.Extent)
	if err != nil {
		return 0, err
	}
	defer w.Close()
	geo := req.Ticket.Geometry()
	for page, end := geo.PageRange(req.Extent); page < end; page++ {
		if page >= o.end {
			return n, o.err
		}
		part := geo.Page(page).Intersect(req.Extent)
		if err := w.Write(part.Offset, bytes.Repeat([]byte{byte(page)}, int(part.Length))); err != nil {
			return n, err
		}
		n += part.Length
	}
	return n, nil
}

const filePages = 4

// newFetcher returns a fetcher over an empty tier, and all pages of a file.
func newFetcher(t *testing.T, origins ...origin.Origin) (*Fetcher, Pages) {
	t.Helper()
	cfg := tier.DefaultConfig()
	cfg.Dir, cfg.Capacity, cfg.FreeShare = t.TempDir(), 16<<20, 0
	store, err := tier.Open([]tier.Config{cfg}, tier.Options{}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	ticket := &block.Ticket{MountID: 1, Path: "f", Tag: "v1", Length: filePages * block.PageSize, BlockSize: block.DefaultBlockSize}
	ticket.FileID = ticket.Derive()
	h, err := store.Acquire(tier.FileOf(ticket), ticket.Geometry().Whole())
	if err != nil {
		t.Fatal(err)
	}
	f := New(Config{Tier: store, Origin: origin.Chain(origins), Placement: placement.NewView("self"), RequestSize: ticket.Length, Goroutines: 1})
	t.Cleanup(func() {
		f.Stop()
		f.Wait()
		h.Release()
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return f, Pages{Ticket: ticket, Handle: h, End: filePages, Priority: admit.Load}
}

func TestCallersShareOneFetchFromSeveralOrigins(t *testing.T) {
	first, second := &pageOrigin{end: 1, hold: make(chan struct{})}, &pageOrigin{end: filePages}
	f, want := newFetcher(t, first, second)
	_, load := f.Start(t.Context(), want)
	want.First, want.Priority = filePages-1, admit.Read
	_, read := f.Start(t.Context(), want)
	got := f.InFlight(want.Ticket.FileID)
	close(first.hold)
	if !slices.Equal(got, []Info{{Priority: admit.Read}}) {
		t.Errorf("in flight: %v", got)
	}
	if err := errors.Join(load, read, f.Ensure(t.Context(), want)); err != nil {
		t.Fatal(err)
	}
	if missing := want.Handle.Missing(); len(missing) > 0 || first.reads.Load() != 1 || second.reads.Load() != 1 {
		t.Errorf("%v are missing after %d and %d reads", missing, first.reads.Load(), second.reads.Load())
	}
}

func TestFailedFetchLeavesThePagesBefore(t *testing.T) {
	o := &pageOrigin{end: 2, err: errs.Stale}
	f, want := newFetcher(t, o)
	if _, err := f.Start(t.Context(), want); err != nil {
		t.Fatal(err)
	}
	want.First = 2
	if err := f.Ensure(t.Context(), want); !errors.Is(err, errs.Stale) || !want.Handle.Has(1) || want.Handle.Has(2) {
		t.Errorf("%v; missing are %v", err, want.Handle.Missing())
	}
}

func TestBypassReadsSeveralOriginsAndCachesNothing(t *testing.T) {
	f, want := newFetcher(t, &pageOrigin{end: 2}, &pageOrigin{end: filePages})
	var got []byte
	err := f.Bypass(t.Context(), want.Ticket, block.Extent{Offset: 2*block.PageSize - 2, Length: 5}, func(b []byte) error {
		got = append(got, b...)
		return nil
	})
	if err != nil || !bytes.Equal(got, []byte{1, 1, 2, 2, 2}) || want.Handle.Has(1) || want.Handle.Has(2) {
		t.Errorf("read %v, %v; missing are %v", got, err, want.Handle.Missing())
	}
}

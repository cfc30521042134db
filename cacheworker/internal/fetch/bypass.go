package fetch

import (
	"context"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/origin"
)

// bypassBuffer is the sink of a fetch whose bytes cannot be cached, because there is no space
// or their version may change unseen. Readers that come while it is in flight share it.
type bypassBuffer struct {
	offset int64
	buf    *[bufpool.ChunkSize]byte // nil until bytes arrive
	refs   int                      // its readers and its fetch; guarded by the fetcher's lock
}

func (b *bypassBuffer) write(off int64, data []byte) error {
	if b.buf == nil {
		b.buf = bufpool.Chunks.Get()
	}
	copy(b.buf[off-b.offset:], data)
	return nil
}

// Bypass reads e without caching it, and passes it to write in chunks, which write must not
// retain. Each chunk is received before it is written, so that a slow client holds one chunk of
// memory and no connection to an origin.
func (f *Fetcher) Bypass(ctx context.Context, t *block.Ticket, e block.Extent, write func([]byte) error) error {
	for !e.IsEmpty() {
		// The chunks of all readers end at the same offsets.
		chunk := block.Extent{Offset: e.Offset, Length: min(e.Length, bufpool.ChunkSize-e.Offset%bufpool.ChunkSize)}
		if err := f.bypassChunk(ctx, t, chunk, write); err != nil {
			return err
		}
		e = block.Extent{Offset: chunk.End(), Length: e.Length - chunk.Length}
	}
	return nil
}

func (f *Fetcher) bypassChunk(ctx context.Context, t *block.Ticket, e block.Extent, write func([]byte) error) error {
	fl, err := f.joinBypass(ctx, t, e)
	if err != nil {
		return err
	}
	defer f.leaveBypass(fl)
	fl.join(ctx, admit.Read)
	if err := fl.wait(ctx, fl.end); err != nil {
		return err
	}
	return write(fl.bypass.buf[e.Offset-fl.bypass.offset:][:e.Length])
}

// joinBypass returns the bypassing fetch that covers e, or a new one. leaveBypass must follow.
func (f *Fetcher) joinBypass(ctx context.Context, t *block.Ticket, e block.Extent) (*inFlight, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stopped {
		return nil, ErrStopping
	}
	for _, fl := range f.fetches[t.FileID] {
		if fl.bypass != nil && e.Intersect(fl.req.Extent) == e {
			fl.bypass.refs++
			return fl, nil
		}
	}
	fl := newInFlight(t, e, admit.Read)
	fl.bypass = &bypassBuffer{offset: e.Offset, refs: 2}
	f.launch(ctx, fl, func(ctx context.Context, fl *inFlight) error {
		_, err := f.cfg.Origin.Read(ctx, fl.req, origin.SinkFunc(fl.bypass.write))
		return err
	})
	return fl, nil
}

// leaveBypass drops one reference to a bypassing fetch.
func (f *Fetcher) leaveBypass(fl *inFlight) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := fl.bypass
	b.refs--
	switch {
	case b.refs == 1: // either the fetch has ended, or it has no reader left
		remove(f.fetches, fl.req.Ticket.FileID, fl)
		fl.cancel()
	case b.refs == 0 && b.buf != nil:
		bufpool.Chunks.Put(b.buf)
	}
}

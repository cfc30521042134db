package cacheworker

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/layout"
	"millrace/internal/tracing"
	"millrace/tier"
	"millrace/ufs"
)

// Misses that add nothing to the cache: those of holes, and of files that are being edited. See package layout.

// needsLayout reports whether e misses the cache, and may be such.
func (w *Worker) needsLayout(ctx context.Context, t *block.Ticket, e block.Extent) bool {
	return !w.tier.Has(t.FileID, e) && w.layouts.First(ctx, t, e).Layout != nil
}

// byLayout serves the bytes e. It takes a copy of r, so that other readers stay off the heap.
func byLayout(ctx context.Context, r reader, e block.Extent) (err error) {
	for part := range r.w.layouts.Parts(ctx, r.t, e) {
		switch l := part.Layout; {
		case part.Hole:
			err = r.fromSegments(ctx, l, part.Extent)
		case !part.Changing || r.w.tier.Pins(tier.FileOf(r.t)) || r.w.tier.Has(r.t.FileID, part.Extent):
			err = r.piece(ctx, part.Extent)
		case l.IsEmpty():
			err = r.bypass(ctx, part.Extent)
		default:
			var n int64
			if n, err = r.fromOlderVersion(ctx, l, part.Extent); err == nil {
				err = r.fromSegments(ctx, l, block.Extent{Offset: part.Offset + n, Length: part.Length - n})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fromOlderVersion serves the beginning of e from a cached version that has only been appended to, and returns its length.
func (r *reader) fromOlderVersion(ctx context.Context, l *layout.Layout, e block.Extent) (int64, error) {
	old := r.w.tier.Newest(tier.Place{MountID: r.t.MountID, Path: r.t.Path})
	content, own := ufs.ParseTreeTag(r.t.Tag)
	e = e.Intersect(block.Extent{Length: old.Length / block.PageSize * block.PageSize}) // their last pages differ
	if oldContent, version := ufs.ParseTreeTag(old.Tag); oldContent != content || version < l.Since || version > own || !r.w.tier.Has(old.ID, e) {
		return 0, nil
	}
	older := *r
	older.t = &block.Ticket{FileID: old.ID, MountID: old.MountID, Path: old.Path, Tag: old.Tag, Length: old.Length, BlockSize: old.BlockSize}
	older.geo, older.cachedOnly, older.req.Referred = old.Geometry(), true, false
	n, err := older.pinned(ctx, e, false)
	if dropped(err) || errors.Is(err, fetch.ErrVanished) {
		err = nil
	}
	if n = min(n, e.Length); !r.forWorker {
		r.w.counters.pageHits.Add(pagesIn([]block.Extent{{Length: n}}))
	}
	return n, err
}

// fromSegments serves e from the nearest replicas, a chunk at a time.
func (r *reader) fromSegments(ctx context.Context, l *layout.Layout, e block.Extent) error {
	buf := bufpool.Chunks.Get()
	defer bufpool.Chunks.Put(buf)
	for !e.IsEmpty() {
		chunk := block.Extent{Offset: e.Offset, Length: min(e.Length, bufpool.ChunkSize-e.Offset%bufpool.ChunkSize)}
		if err := r.readChunk(ctx, l, buf[:chunk.Length], chunk); err != nil {
			r.w.layouts.Forget(r.t, e)
			return r.bypass(ctx, e) // which follows bytes that have moved
		}
		if err := r.to.Write(buf[:chunk.Length]); err != nil {
			return err
		}
		for page, end := r.geo.PageRange(chunk); page < end; page++ {
			if p := r.geo.Page(page); p.Intersect(chunk) == p {
				r.to.PageCRC(page, block.Checksum(buf[p.Offset-chunk.Offset:][:p.Length]))
			}
		}
		e = block.Extent{Offset: chunk.End(), Length: e.Length - chunk.Length}
	}
	return nil
}

func (r *reader) readChunk(ctx context.Context, l *layout.Layout, p []byte, e block.Extent) error {
	clear(p)
	var pages errgroup.Group
	node := r.w.native.Node
	for page, end := r.geo.PageRange(e); page < end; page++ {
		part := r.geo.Page(page).Intersect(e)
		if spans := l.Spans(part); len(spans) > 0 {
			tracing.From(ctx).Note(tracing.UnderStore)
			r.w.layouts.CountPage(r.t)
			r.w.counters.pageMisses.Add(1)
			if r.w.counters.bypassedBytes.Add(part.Length); r.req.Local && node.AreRemote(l.Places) {
				r.w.counters.origins.RemoteBytes.Add(part.Length)
			}
			pages.Go(func() error {
				return node.Read(ctx, p[part.Offset-e.Offset:][:part.Length], part.Offset, spans, l.Places)
			})
		}
	}
	return pages.Wait()
}

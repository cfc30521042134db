package cacheworker

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/tier"
	"millrace/ufs"
)

// verify reads e from the under-store once more and compares it with what the cache
// gives. A file that differs is dropped, and the error is errs.Corrupt.
func (l *loader) verify(ctx context.Context, t *block.Ticket, e block.Extent) error {
	h, err := l.w.tier.Acquire(tier.FileOf(t), e)
	if err != nil {
		return err
	}
	defer h.Release()
	g := t.Geometry()
	for page, end := g.PageRange(e); page < end; {
		next := min(end, page+l.job.Step(l.w.fetcher.requestPages()*block.PageSize)/block.PageSize)
		if err := l.job.Pay(ctx, g.PagesExtent(page, next).Length); err != nil {
			return err
		}
		err := l.w.fetcher.compare(ctx, t, h, page, next)
		switch {
		case errors.Is(err, errs.Corrupt):
			l.w.tier.DropFile(t.FileID)
			return errs.E(errs.Corrupt, "", "", fmt.Errorf("%w; the file was dropped from the cache, load it again", err))
		case errors.Is(err, errs.NotCached):
			return errVanished
		case err != nil:
			return err
		}
		page = next
	}
	return nil
}

// compare makes one request for the pages [first, end), which h has.
func (f *fetcher) compare(ctx context.Context, t *block.Ticket, h *tier.Handle, first, end int64) error {
	m, release, err := f.mounts.Use(ctx, t.MountID)
	if err != nil {
		return err
	}
	defer release()
	g := t.Geometry()
	e, fl := g.PagesExtent(first, end), newFlight(first, end, admit.Load, nil) // which nobody joins
	permit, err := f.enter(ctx, m, e.Length, fl.priority)
	if err != nil {
		return err
	}
	defer permit.Release()
	body, err := m.Store.Read(ctx, ufs.Object{Path: t.Path, Tag: t.Tag, Length: t.Length}, e)
	if err != nil {
		return err
	}
	defer body.Close()
	buf, ok := chunkBuffers.Get().(*[chunkSize]byte)
	if !ok {
		return errs.E(errs.Internal, "", "", errors.New("a foreign buffer in the pool"))
	}
	defer chunkBuffers.Put(buf)
	for page := first; page < end; page++ {
		permit.Yield(ctx)
		at := g.Page(page)
		theirs, ours := buf[:at.Length], buf[at.Length:2*at.Length]
		if err := readFull(body, theirs, page == end-1); err != nil {
			return err
		}
		if _, err := h.ReadAt(ours, at.Offset); err != nil {
			return err
		}
		if !bytes.Equal(theirs, ours) {
			return errs.E(errs.Corrupt, "", "", fmt.Errorf("the cached page at byte %d differs from what the under-store has for the same version", at.Offset))
		}
	}
	return nil
}

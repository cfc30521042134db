package cacheworker

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/tier"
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
		next := min(end, page+l.job.Step(l.w.fetcher.RequestPages()*block.PageSize)/block.PageSize)
		if err := l.job.Pay(ctx, g.PagesExtent(page, next).Length); err != nil {
			return err
		}
		err := l.compare(ctx, t, h, g.PagesExtent(page, next))
		switch {
		case errors.Is(err, errs.Corrupt):
			l.w.tier.DropFile(t.FileID)
			return errs.E(errs.Corrupt, "", "", fmt.Errorf("%w; the file was dropped from the cache, load it again", err))
		case errors.Is(err, errs.NotCached):
			return fetch.ErrVanished
		case err != nil:
			return err
		}
		page = next
	}
	return nil
}

// compare reads e, which h has, from the under-store in one request and compares it.
func (l *loader) compare(ctx context.Context, t *block.Ticket, h *tier.Handle, e block.Extent) error {
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	req := origin.Request{Ticket: t, Extent: e, Priority: admit.NewSharedPriority(admit.Load)}
	_, err := l.w.underStore.Read(ctx, req, origin.SinkFunc(func(off int64, theirs []byte) error {
		ours := buf[:len(theirs)]
		if _, err := h.ReadAt(ours, off); err != nil {
			return err
		}
		if !bytes.Equal(theirs, ours) {
			return errs.E(errs.Corrupt, "", "", fmt.Errorf("the cached page at byte %d differs from what the under-store has for the same version", off))
		}
		return nil
	}))
	return err
}

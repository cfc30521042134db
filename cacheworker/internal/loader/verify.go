package loader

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
func (k *task) verify(ctx context.Context, t *block.Ticket, e block.Extent) error {
	h, err := k.Tier.Acquire(tier.FileOf(t), e)
	if err != nil {
		return err
	}
	defer h.Release()
	g := t.Geometry()
	for page, end := g.PageRange(e); page < end; {
		next := min(end, page+k.job.Step(k.Fetcher.RequestPages()*block.PageSize)/block.PageSize)
		if err := k.job.Pay(ctx, g.PagesExtent(page, next).Length); err != nil {
			return err
		}
		err := k.compare(ctx, t, h, g.PagesExtent(page, next))
		switch {
		case errors.Is(err, errs.Corrupt):
			k.Tier.DropFile(t.FileID)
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
func (k *task) compare(ctx context.Context, t *block.Ticket, h *tier.Handle, e block.Extent) error {
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	req := origin.Request{Ticket: t, Extent: e, Priority: admit.NewSharedPriority(admit.Load)}
	_, err := k.Source.Read(ctx, req, origin.SinkFunc(func(off int64, theirs []byte) error {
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

// restore gives pin and quota back to a version that a job has listed although it is
// marked as outdated, as happens after its file system was unavailable. It reads one page
// again, since the file may have been removed after the listing.
func (k *task) restore(ctx context.Context, t *block.Ticket, e block.Extent) error {
	if !k.Tier.IsOutdated(t.FileID) {
		return nil
	}
	err := k.verify(ctx, t, block.Extent{Offset: e.Offset, Length: min(e.Length, 1)})
	if err == nil {
		k.Tier.MarkCurrent(t.FileID)
	}
	return err
}

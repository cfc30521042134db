package origin

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/bufpool"
	"millrace/tier"
)

// A file of a snapshot may stand for an object that is cached under its own path.

// ReadCached fills the beginning of p with what workers have cached of an object, and returns its length.
func (u *UnderStore) ReadCached(ctx context.Context, o *api.StoredObject, p []byte, off int64) int64 {
	req := Request{Extent: block.Extent{Offset: off, Length: int64(len(p))}, Priority: admit.NewSharedPriority(admit.Load)}
	return u.fromCaches(ctx, o, req, SinkFunc(func(at int64, data []byte) error {
		copy(p[at-off:], data)
		return nil
	}))
}

// fromCaches delivers a prefix of an object's extent from this worker's cache, and then from those
// of others. It fetches nothing.
func (u *UnderStore) fromCaches(ctx context.Context, o *api.StoredObject, req Request, sink Sink) int64 {
	req.Ticket = &block.Ticket{
		MountID: o.GetMount(), Path: string(o.GetPath()), Tag: string(o.GetTag()), Length: o.GetSize(), BlockSize: u.cfg.Mounts.Spec(o.GetMount()).GetBlockSize(),
	}
	req.Ticket.FileID = req.Ticket.Derive()
	if req.Ticket.Validate() != nil {
		return 0
	}
	req.Replica, req.Shared, req.OwnerFirst = false, false, true // the masters may not know yet what the owner has
	n := u.fromTier(req, sink)
	got, _ := u.cfg.Peers.Read(ctx, req.Skip(n), sink) // the under-store is asked next
	return n + got
}

func (u *UnderStore) fromTier(req Request, sink Sink) (n int64) {
	h, err := u.cfg.Tier.Acquire(tier.FileOf(req.Ticket), req.Extent)
	if err != nil {
		return 0
	}
	defer h.Release()
	h.VerifyAlways() // the copy gets checksums of its own
	geo := req.Ticket.Geometry()
	page, end := geo.PageRange(req.Extent)
	if !h.Has(page) {
		return 0
	}
	w, err := sink.Open(req.Extent)
	if errors.Is(err, ErrPresent) {
		return req.Extent.Length
	} else if err != nil {
		return 0
	}
	defer w.Close()
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	for ; page < end; page++ {
		part := geo.Page(page).Intersect(req.Extent)
		if got, _ := h.ReadAt(buf[:part.Length], part.Offset); int64(got) < part.Length || w.Write(part.Offset, buf[:got]) != nil {
			break
		}
		n += part.Length
	}
	return n
}

package cacheworker

import (
	"bytes"
	"context"
	"time"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/origin"
	"millrace/internal/errs"
	"millrace/tier"
)

// repairTimeout bounds one fetch of a damaged page, the wait for its turn
// included: then the tier tries again later.
const repairTimeout = time.Minute

// Refetch is to be the tier's Options.Refetch. It reads a page that the tier has found
// damaged from the under-store again, of the same version, at the lowest priority. It may
// be called before Run.
func (w *Worker) Refetch(ctx context.Context, f tier.File, page int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	ctx, release := w.untilStop(ctx)
	defer release()
	t := &block.Ticket{FileID: f.ID, MountID: f.MountID, Path: f.Path, Tag: f.Tag, Length: f.Length, BlockSize: f.BlockSize}
	req := origin.Request{Ticket: t, Extent: t.Geometry().PagesExtent(page, page+1), Priority: admit.NewSharedPriority(admit.Repair)}
	var data []byte
	_, err := w.source.Read(ctx, req, origin.SinkFunc(func(_ int64, b []byte) error {
		data = bytes.Clone(b)
		return nil
	}))
	if err != nil {
		select {
		case <-w.stopping: // its mounts are closed, so the error says nothing about the page
			err = fetch.ErrStopping
		default:
		}
	}
	return data, errs.Wrap(err, "fetch", f.Path)
}

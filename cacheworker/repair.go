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

// repairPatience bounds one fetch of a damaged page, the wait for its turn
// included: then the tier tries again later.
const repairPatience = time.Minute

// Refetch is to be the tier's Options.Refetch: it brings a page that the tier
// has and found damaged, of the very version, behind all that readers and
// loads want of the under-stores. It may be called before Run.
func (w *Worker) Refetch(ctx context.Context, f tier.File, page int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, repairPatience)
	defer cancel()
	ctx, release := w.untilStop(ctx)
	defer release()
	t := &block.Ticket{FileID: f.ID, MountID: f.MountID, Path: f.Path, Tag: f.Tag, Length: f.Length, BlockSize: f.BlockSize}
	req := origin.Request{Ticket: t, Extent: t.Geometry().PagesExtent(page, page+1), Priority: admit.NewSharedPriority(admit.Repair)}
	var data []byte
	_, err := w.underStore.Read(ctx, req, origin.SinkFunc(func(_ int64, b []byte) error {
		data = bytes.Clone(b)
		return nil
	}))
	if err != nil {
		select {
		case <-w.stopping: // it knows no mounts any more, which says nothing of the page
			err = fetch.ErrStopping
		default:
		}
	}
	return data, errs.Wrap(err, "fetch", f.Path)
}

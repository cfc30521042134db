package writes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// retry repeats attempt while the under-store is away or busy, until it has failed for
// upload_stall without a part being stored.
func (d *draft) retry(ctx context.Context, r request, attempt func() error) error {
	pauses := wait.Doubling(100*time.Millisecond, 2*time.Second, 0.5)
	var since time.Time // of the first failure, or the last part
	for stored := int64(-1); ; {
		err := attempt()
		if err == nil {
			d.uploadErr.Store(nil)
		}
		if !d.transient(r, err) || ctx.Err() != nil {
			return err
		}
		d.uploadErr.Store(&err)
		if now := d.parts.stored.Load(); now != stored {
			since, stored = time.Now(), now
		}
		if time.Since(since) >= d.s.stall {
			return d.stalled()
		}
		if wait.For(ctx, pauses.NextBackOff()) != nil {
			return err
		}
	}
}

// transient reports whether a later attempt may go better. What a disk has failed to do, of the
// drafts or of a local directory, is not made good by a repetition.
func (d *draft) transient(r request, err error) bool {
	kind := errs.KindOf(err)
	switch {
	case kind != errs.Unavailable && kind != errs.Throttled && kind != errs.Timeout:
		return false
	case errors.Is(err, ufs.ErrOvertaken), errors.Is(err, ufs.ErrUploadLost):
		return false
	default:
		return !strings.HasPrefix(r.to.Mount.GetUri(), "file://") && (d.file == nil || d.file.State().Err == nil)
	}
}

// stalled returns the error of an upload that is given up, with its last failure.
func (d *draft) stalled() error {
	const text = "the upload has made no progress for %v"
	if last := d.uploadErr.Load(); last != nil {
		return fmt.Errorf(text+": %w", d.s.stall, *last)
	}
	return errs.E(errs.Unavailable, "", "", fmt.Errorf(text, d.s.stall))
}

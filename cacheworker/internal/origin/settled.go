package origin

import (
	"context"
	"errors"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxSettled bounds the versions that are remembered as settled.
const maxSettled = 4096

// UnsettledError says that the under-store does not confirm the version of an Untrusted
// request. Its bytes must not be cached.
type UnsettledError struct{ Err error }

func (e *UnsettledError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *UnsettledError) Unwrap() error { return e.Err }

// checkSettled keeps out of the cache what may still change under its tag. Tickets say so, but
// are not signed: while security is on, the worker asks the under-store itself.
func (u *UnderStore) checkSettled(ctx context.Context, store ufs.Store, t *block.Ticket) error {
	if !u.cfg.Security.On() || u.settled.Contains(t.FileID) || ufs.SettledByTag(u.cfg.Mounts.Spec(t.MountID).GetUri(), t.Tag) {
		return nil
	}
	info, err := store.Stat(ctx, t.Path)
	switch {
	case err != nil:
		return err
	case info.Tag != t.Tag || info.Size != t.Length:
		return &UnsettledError{errs.E(errs.Stale, "", "", errors.New("the under-store shows another version"))}
	case info.Unsettled:
		return &UnsettledError{errs.E(errs.Busy, "", "", errors.New("the file was changed a moment ago and may change again unseen"))}
	}
	u.settled.Add(t.FileID, struct{}{})
	return nil
}

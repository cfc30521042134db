package origin

import (
	"context"
	"errors"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Trees are those that lie over under-stores with write-back.
type Trees interface {
	// Locate checks the reader's right to a version, and returns a store for its bytes e.
	// inObject says that these will come from the under-store.
	Locate(ctx context.Context, volume uint64, obj ufs.Object, e block.Extent) (_ ufs.Store, inObject bool, _ error)
}

// source is what has a version at first hand.
type source struct {
	store   ufs.Store
	share   *admit.Share
	checked bool // the leader has confirmed the version
}

// from calls use with the source of a ticket's bytes e. It calls it again if the ticket turns out
// to be of a tree that is younger than the worker's mount table.
func (u *UnderStore) from(ctx context.Context, t *block.Ticket, e block.Extent, use func(source) error) error {
	inTree := func() bool { return u.cfg.Mounts.InTree(t.MountID, t.Tag) }
	if inTree() {
		return u.fromTree(ctx, t, e, use)
	}
	err := u.fromUnderStore(ctx, t, use)
	if err == nil || !ufs.IsTreeTag(t.Tag) || u.cfg.Mounts.Spec(t.MountID).GetUri() == ufs.NativeURI {
		return err
	}
	if errors.Is(err, errs.Stale) || errors.Is(err, errs.NotFound) {
		_ = u.cfg.Refresh(ctx, inTree) // without an answer the first error stands
	}
	if inTree() {
		return u.fromTree(ctx, t, e, use)
	}
	return err
}

func (u *UnderStore) fromUnderStore(ctx context.Context, t *block.Ticket, use func(source) error) error {
	m, release, err := u.cfg.Mounts.Use(ctx, t.MountID)
	if err != nil {
		return err
	}
	defer release()
	return use(source{store: m.Store, share: &m.Share})
}

// fromTree needs nothing of the under-store for bytes that are in segments.
func (u *UnderStore) fromTree(ctx context.Context, t *block.Ticket, e block.Extent, use func(source) error) error {
	tree, inObject, err := u.cfg.Trees.Locate(ctx, t.MountID, objectOf(t), e)
	switch {
	case err != nil:
		return err
	case inObject:
		return u.fromUnderStore(ctx, t, func(below source) error { return use(source{tree, below.share, true}) })
	default:
		return use(source{tree, &u.segments, true})
	}
}

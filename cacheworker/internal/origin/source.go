package origin

import (
	"context"
	"errors"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Trees are those of native under-stores, and those that lie over under-stores with write-back.
type Trees interface {
	// Locate checks the reader's right to a version, and returns a store for its bytes e.
	Locate(ctx context.Context, volume uint64, obj ufs.Object, e block.Extent) (ufs.Store, Location, error)
}

// Location says where bytes of a tree are.
type Location struct {
	Object *api.StoredObject // nil if they are in segments
	Remote bool              // those are on other hosts
}

// source is what has a version at first hand.
type source struct {
	store   ufs.Store
	share   *admit.Share
	checked bool // the leader has confirmed the version
	// segments says that the bytes are on the workers' disks, and remote that these are of other hosts.
	segments, remote bool
	// origin is the object that a file of a snapshot stands for; else nil.
	origin *api.StoredObject
}

// from calls use with the source of a ticket's bytes e. It calls it again if the ticket turns out
// to be of a tree that is younger than the worker's mount table.
func (u *UnderStore) from(ctx context.Context, t *block.Ticket, e block.Extent, use func(source) error) error {
	inTree := func() bool { return u.cfg.Mounts.InTree(t.MountID, t.Tag) }
	if inTree() {
		return u.fromTree(ctx, t, e, use)
	}
	err := u.fromUnderStore(ctx, t.MountID, use)
	if err == nil || !ufs.IsTreeTag(t.Tag) {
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

func (u *UnderStore) fromUnderStore(ctx context.Context, mount uint64, use func(source) error) error {
	m, release, err := u.cfg.Mounts.Use(ctx, mount)
	if err != nil {
		return err
	}
	defer release()
	return use(source{store: m.Store, share: &m.Share})
}

// fromTree needs nothing of the under-store for bytes that are in segments.
func (u *UnderStore) fromTree(ctx context.Context, t *block.Ticket, e block.Extent, use func(source) error) error {
	tree, at, err := u.cfg.Trees.Locate(ctx, t.MountID, objectOf(t), e)
	s, mount := source{store: tree, share: &u.segments, checked: true, segments: at.Object == nil, remote: at.Remote}, t.MountID
	switch {
	case err != nil:
		return err
	case at.Object.GetMount() != 0:
		s.origin, mount = at.Object, at.Object.GetMount()
	case u.cfg.Mounts.Spec(t.MountID).GetUri() == ufs.NativeURI:
		s.store = u.cfg.Watch.Store(tree, t.MountID) // the segments are this under-store
	case s.segments:
		return use(s)
	}
	return u.fromUnderStore(ctx, mount, func(below source) error {
		s.share = below.share
		return use(s)
	})
}

// count enters n bytes that were read for a reader.
func (s source) count(ctx context.Context, c *Counters, n int64) {
	switch remote := blockio.IsRemote(ctx); {
	case !s.segments && remote:
		c.UFSBytesForRemote.Add(n)
		fallthrough
	case !s.segments:
		c.UFSBytesForReads.Add(n)
	case s.remote && !remote: // else they count when they are sent
		c.RemoteBytes.Add(n)
	}
}

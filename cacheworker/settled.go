package cacheworker

import (
	"context"
	"errors"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/cacheworker/internal/mounttable"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/tier"
	"millrace/ufs"
)

// maxSettled bounds the versions that are remembered to be settled.
const maxSettled = 4096

// settledVersions keeps out of the cache what may still change under its tag. Tickets say
// so, but are not signed: while security is on, the worker asks the under-store itself
// before it keeps bytes for a reader, or for a worker that passes a reader's ticket on.
type settledVersions struct {
	security security.Transport
	tier     *tier.Store
	mounts   *mounttable.Table
	known    *lru.Cache[block.FileID, struct{}]
}

func newSettledVersions(t security.Transport, store *tier.Store, mounts *mounttable.Table) settledVersions {
	known, _ := lru.New[block.FileID, struct{}](maxSettled) // fails for a size below one only
	return settledVersions{security: t, tier: store, mounts: mounts, known: known}
}

// harmless reports whether the read itself tells enough. It does not where another version
// is cached: that one loses its pin as soon as room is reserved for this one.
func (s settledVersions) harmless(t *block.Ticket) bool {
	if !ufs.SettledByTag(s.mounts.Spec(t.MountID).GetUri(), t.Tag) {
		return false
	}
	if others, _ := s.tier.Usage(t.MountID, t.Path); others == 0 {
		return true
	}
	_, own := s.tier.Cached(t.FileID)
	return own > 0
}

// check returns an unkeptError unless the ticket's version is there and settled. A flight
// with a load's room is of a version that a master has named.
func (s settledVersions) check(ctx context.Context, store ufs.Store, t *block.Ticket, fl *flight) error {
	if !s.security.On() || fl.room != nil || s.known.Contains(t.FileID) || s.harmless(t) {
		return nil
	}
	info, err := store.Stat(ctx, t.Path)
	switch {
	case err != nil:
		return err
	case info.Tag != t.Tag || info.Size != t.Length:
		return &unkeptError{errs.E(errs.Stale, "", "", errors.New("the under-store shows another version"))}
	case info.Unsettled:
		return &unkeptError{errs.E(errs.Busy, "", "", errors.New("the file was changed a moment ago and may change again unseen"))}
	}
	s.known.Add(t.FileID, struct{}{})
	return nil
}

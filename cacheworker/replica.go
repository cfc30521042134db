package cacheworker

import (
	"context"
	"errors"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
)

var (
	// errDeclined sends the reader of an optional replica to the owner.
	errDeclined = errs.E(errs.NoSpace, "", "", errors.New("no copy is kept on this host"))
	// errShared sends a reader from the owner to the worker of its own host.
	errShared = errs.E(errs.NoSpace, "", "", errors.New("several hosts read it at once"))
)

// turnsAway reports whether the reader's host should make a copy, and so share the work of sending the file.
func (f *openFile) turnsAway(req blockio.ReadRequest) bool {
	return req.MayCopy && f.w.crowds.isShared(f.t.FileID, time.Now())
}

// admit returns errDeclined if a read is of an optional replica that is not to be filled.
func (f *openFile) admit(ctx context.Context, req blockio.ReadRequest, role placement.Role) error {
	if req.Shared && f.w.tier.NoteShared(f.w.owners.FileOf(f.t, placement.Optional)) && f.admitsReplica(req) {
		f.catchUp(ctx, req.Extent.Offset)
	}
	if role != placement.Optional || f.w.tier.Has(f.t.FileID, req.Extent) || f.admitsReplica(req) {
		return nil
	}
	return errDeclined
}

// catchUp starts to copy what a reader that is now at off has probably got from the owner before the
// file was found to be shared. What it misses is copied at the next read.
func (f *openFile) catchUp(ctx context.Context, off int64) {
	head := block.Extent{Length: min(off, f.t.BlockSize)}
	role := f.w.owners.RoleOf(f.t, blockio.ReadRequest{Extent: head, Replica: true, Optional: true})
	if role == placement.Optional && f.w.mounts.ReadsAhead(f.t.MountID) {
		f.w.prefetch(ctx, fetch.Pages{Ticket: f.t, Priority: admit.ReadAhead, Role: role}, head)
	}
}

// admitsReplica reports whether an optional replica is to be filled. That of a shared file may take
// any time, since other hosts read from it.
func (f *openFile) admitsReplica(req blockio.ReadRequest) bool {
	w := f.w
	return !w.fetcher.DropsReplicas() && (req.Shared || w.fetcher.HasTimeForReplicas()) && w.tier.AdmitsReplica(w.owners.FileOf(f.t, placement.Optional))
}

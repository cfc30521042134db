package cacheworker

import (
	"errors"

	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/placement"
	"millrace/internal/errs"
)

// errDeclined sends the reader of an optional replica to the owner.
var errDeclined = errs.E(errs.NoSpace, "", "", errors.New("no copy is kept on this host"))

// noteRead counts a read from the beginning of a file of which this host may keep a copy.
func (f *openFile) noteRead(req blockio.ReadRequest) {
	if req.Optional && req.Extent.Offset == 0 {
		f.w.tier.NoteRead(f.w.owners.FileOf(f.t, placement.Optional))
	}
}

// admit returns errDeclined if a read is of an optional replica that is not to be filled.
func (f *openFile) admit(req blockio.ReadRequest, role placement.Role) error {
	f.noteRead(req)
	if role != placement.Optional || f.w.tier.Has(f.t.FileID, req.Extent) || f.w.admitsReplica(f.t) {
		return nil
	}
	f.w.counters.declined.Add(1)
	return errDeclined
}

// admitsReplica reports whether an optional replica is to be filled.
func (w *Worker) admitsReplica(t *block.Ticket) bool {
	return !w.fetcher.DropsReplicas() && w.tier.AdmitsReplica(w.owners.FileOf(t, placement.Optional))
}

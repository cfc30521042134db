package writes

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/ufs"
)

// How a draft gets into the recovery directory, and out of it.

// salvage keeps a draft that has ended with failure, if its writer wants that, and returns
// what the writer is told. data is the file if it is in memory alone. committed says that a commit has failed.
func (d *draft) salvage(failure error, data []byte, committed bool) error {
	n := d.lastNote()
	r := n.request()
	unwanted := !r.GetRecover() || errors.Is(failure, errDiscarded) || errors.Is(failure, sender.ErrStopping) ||
		d.file == nil && len(data) == 0 && errors.Is(failure, errs.Stale)
	if unwanted && d.revived == nil {
		return failure
	}
	d.parts.stop()
	if u := d.parts.upload; u.ID != "" {
		n.Upload, n.EqualParts = u.ID, u.EqualParts
	}
	if d.isRetried(n, committed) {
		n = n.afterFailure(failure)
	}
	n.Since, n.Uncertain = cmp.Or(n.Since, time.Now()), n.Uncertain || d.uncertain
	text := failure.Error()
	n.Reason = strings.ToValidUTF8(text[:min(len(text), maxFailure)], "?")
	again, err := d.revived != nil, errors.New("some of its bytes are gone")
	if !errors.Is(failure, durable.ErrFreed) {
		err = d.keep(n, data)
	}
	if err != nil {
		d.s.recovery.lost.Add(1)
		d.s.log.Error("a file was not stored, and cannot be kept for recovery", "path", string(r.GetPath()), "reason", failure, "err", err)
		return failure
	}
	d.s.log.Warn("a file was not stored, and is in the recovery directory", "path", string(r.GetPath()), "reason", failure, "kept", n.keptFor(),
		"dir", d.s.disk.RecoveryDir(), "command", "millrace recovery store "+d.name)
	switch {
	case again && errors.Is(failure, ufs.ErrOvertaken):
		return fmt.Errorf("%w; check the file, and use --force if it lacks this change", failure)
	case again:
		return failure
	}
	return fmt.Errorf("%w; what was written is kept %s: millrace recovery store %s", failure, n.keptFor(), d.name)
}

// lastNote returns what is known of the draft's writer.
func (d *draft) lastNote() note {
	if r := d.last.Load(); r != nil && d.revived == nil {
		return noteOf(*r, ufs.Upload{})
	}
	return d.leftover
}

// keep hands the draft's file over to the recovery directory.
func (d *draft) keep(n note, data []byte) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if files, _ := d.s.recovery.usage(); files >= maxKept && d.revived == nil {
		return fmt.Errorf("the recovery directory has %d files", maxKept)
	}
	if d.file == nil {
		if n.request().GetNumber() != 0 {
			return durable.ErrLost
		}
		if d.file, err = d.s.disk.Rescue(d.name, data, n.bytes()); err != nil {
			return err
		}
	}
	if err := d.file.Keep(n.bytes()); d.file.State().Err != nil {
		return d.file.State().Err
	} else if err != nil { // the next run finds it where it is
		d.s.log.Warn("a file that is kept for recovery may not outlive a restart of the host", "id", d.name, "err", err)
	}
	if d.hasFreed() {
		d.parts.upload = ufs.Upload{} // it has what the disk has not, and must not be aborted
	}
	d.s.recovery.add(newKept(d.file, n))
	d.file, d.revived = nil, nil
	return nil
}

// revive gives the draft the file of the recovery directory that a commit names, and returns
// the commit that its writer would send. It is strict, since the path may have moved on.
func (d *draft) revive(r request) (request, error) {
	k, err := d.s.recovery.find(r.DraftRequest, true)
	if err != nil {
		return r, err
	}
	state, forced := k.file.State(), !r.GetCommit().GetStrict()
	d.mu.Lock()
	d.name, d.revived = k.id, k
	d.adopt(k.file, k.note)
	d.mu.Unlock()
	in := k.note.request()
	whole := k.file.Written(block.Extent{Length: state.Size}) || in.GetBaseLength() == 0
	if c := in.GetCommit(); c != nil {
		in.Attr = c.GetAttr() // which the leader has authorized
	}
	in.Op, in.Id, in.Number = api.DraftOp_DRAFT_OP_COMMIT, k.id, state.Number
	in.Commit = &api.DraftCommit{
		Strict: !forced || !whole || k.appends(), Repeated: (k.note.Uncertain || r.GetCommit().GetRepeated()) && !forced,
		Attr: in.GetAttr(), Pieces: in.GetCommit().GetPieces(),
	}
	return request{in, r.to}, nil
}

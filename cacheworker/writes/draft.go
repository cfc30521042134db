package writes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// draft is a file that is being written, until its commit or its discard has ended.
type draft struct {
	s        *Service
	id       string          // by which requests find it
	name     string          // of its file, and of the version that it makes: id, unless it is revived
	life     context.Context //nolint:containedctx // of its uploads, which outlive requests
	transfer *sender.Transfer
	parts    parts

	expires    wait.Deadline // when its writer counts as gone
	wanted     wait.Deadline // until when its writer waits for the commit
	committing atomic.Bool
	inMemory   atomic.Bool // its commit holds one of the service's buffers
	inParts    atomic.Bool // although its writer wants a single PUT, for which there is no space
	ending     atomic.Bool // set by the one who commits or discards it

	last atomic.Pointer[request] // the latest change or commit

	adopted   bool // its file is from the last run, or from the recovery directory
	leftover  note // of that file
	tidied    sync.Once
	revived   *kept // the file of the recovery directory that it has taken
	uncertain bool  // it has failed, but the under-store may have had it

	mu    sync.Mutex     // held by a request; whoever ends the draft waits for it once
	file  *durable.Draft // nil before the first change
	share *share

	done chan struct{} // closed when the outcome is known
	outcome
}

// newDraft enters a draft. mu is held.
func (s *Service) newDraft(id string, share *share) *draft {
	d := &draft{s: s, id: id, name: id, share: share, done: make(chan struct{})}
	d.life, d.transfer = s.sender.NewTransfer(context.Background())
	d.parts.d = d
	s.drafts[id] = d
	return d
}

// open returns why the draft takes no more requests.
func (d *draft) open() error {
	if d.life.Err() == nil && d.ending.Load() {
		return errs.E(errs.Invalid, "", "", errors.New("the draft is being committed"))
	}
	return d.givenUp()
}

// has returns nil if number is that of the draft's last change.
func (d *draft) has(number uint64) error {
	if d.file == nil || d.file.State().Number != number {
		return durable.ErrLost
	}
	return d.file.State().Err
}

// change does a write or a truncation.
func (d *draft) change(r request, data []byte) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.open(); err != nil {
		return err
	}
	if d.file != nil && r.GetNumber() == 1 && d.file.State().Number == 0 {
		d.remove() // its first change was cut off or refused, and may have had another base
	}
	if d.file == nil {
		if err := d.share.useDisk(); err != nil {
			return err
		}
		if d.file, err = d.s.disk.Create(d.id, r.GetBaseLength(), noteOf(r, ufs.Upload{}).bytes()); err != nil {
			return err
		}
	}
	if d.last.Swap(&r) == nil && d.adopted {
		d.parts.resume(r)
	}
	if state := d.file.State(); r.GetNumber() <= state.Number {
		return state.Err // it is repeated, and changes no part
	}
	if r.GetOp() == api.DraftOp_DRAFT_OP_TRUNCATE {
		defer d.parts.cut(r.GetOffset())
		return d.file.Truncate(r.GetNumber(), r.GetOffset())
	}
	if err := d.file.Write(r.GetNumber(), data, r.GetOffset()); err != nil {
		return err
	}
	d.s.metrics.written.Add(int64(len(data)))
	d.parts.wrote(r, block.Extent{Offset: r.GetOffset(), Length: int64(len(data))})
	return nil
}

// watch ends a draft or a commit that nobody wants any more.
func (d *draft) watch() {
	if d.expires.Passed() {
		d.discard(errWriterGone, nil)
	}
	_ = d.goOn()
}

// watchCommit has the draft canceled if it stalls or its writer stops waiting, until stop is called.
func (d *draft) watchCommit() (stop func()) {
	unwatch := d.transfer.Watch()
	d.committing.Store(true)
	return func() {
		d.committing.Store(false)
		unwatch()
	}
}

// givenUp returns why the draft's uploads were canceled; nil if they were not.
func (d *draft) givenUp() error { return context.Cause(d.life) }

// goOn returns why nothing more is to be sent to the under-store.
func (d *draft) goOn() error {
	if d.committing.Load() && d.wanted.Passed() {
		d.transfer.Cancel(errs.E(errs.Unavailable, "", "", errors.New("the commit was given up, since the worker did not hear of the writer")))
	}
	return d.givenUp()
}

// discard ends the draft, and its commit if that is under way. Unless the reason is
// errDiscarded, what was written may be kept for recovery; data is the file if it is in memory alone.
func (d *draft) discard(reason error, data []byte) {
	d.transfer.Cancel(reason)
	d.end(func() outcome {
		if r := d.last.Load(); errors.Is(reason, errClosed) && (r.GetNumber() == 0 || d.has(r.GetNumber()) == nil) {
			d.uncertain = r.GetCommit().GetRepeated()
			_ = d.salvage(reason, data, true) // it is logged
		} else if d.file != nil && d.file.State().Number > 0 || len(data) > 0 {
			d.uncertain = d.adopted                 // the last run may have stored it
			_ = d.salvage(d.givenUp(), data, false) // it is logged
		}
		return outcome{err: durable.ErrLost}
	})
}

// end has last decide the outcome, and then clears the draft away. Only its first call
// counts, and returns true.
func (d *draft) end(last func() outcome) bool {
	if d.ending.Swap(true) {
		return false
	}
	d.s.freeing.Add(1)
	return d.s.start(func() {
		d.mu.Lock()
		onDisk := d.file != nil
		d.mu.Unlock()
		if onDisk {
			defer d.s.freeing.Add(-1)
		} else {
			d.s.freeing.Add(-1)
		}
		d.outcome = last()
		if d.revived != nil { // it is stored, or lost
			d.s.recovery.forget(d.name)
		}
		close(d.done)
		if errors.Is(d.err, sender.ErrStopping) {
			return // the writer asks the next run
		}
		d.transfer.Cancel(durable.ErrLost)
		d.tidy(d.life)
		d.parts.abort(d.life)
		d.mu.Lock()
		d.remove()
		d.share.release()
		d.mu.Unlock()

		d.s.mu.Lock()
		defer d.s.mu.Unlock()
		d.s.outcomes.Add(d.id, d.outcome)
		delete(d.s.drafts, d.id)
	})
}

// remove removes what is on the disk. mu is held.
func (d *draft) remove() {
	if d.file == nil {
		return
	}
	if err := d.file.Remove(); err != nil {
		d.s.log.Warn("removing a draft", "draft", d.id, "err", err)
	}
	d.file = nil
}

// close leaves the draft to the next run.
func (d *draft) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.file == nil {
		return
	}
	if err := d.file.Close(); err != nil {
		d.s.log.Warn("closing a draft", "draft", d.id, "err", err)
	}
}

// adopt gives the draft a file that was there before it, with the upload that has its freed parts.
func (d *draft) adopt(file *durable.Draft, n note) {
	d.file, d.leftover, d.adopted = file, n, true
	if state := file.State(); state.Err == nil && len(state.Freed) > 0 {
		d.inParts.Store(true)
		d.parts.adopt(n.Mount, n.upload(d.name), state.Freed)
		d.tidied.Do(func() {})
	}
}

// tidy removes what the last run has left of the draft in the under-store.
func (d *draft) tidy(ctx context.Context) {
	d.tidied.Do(func() { d.s.abandon(ctx, d.leftover.Mount, d.leftover.upload(d.name)) })
}

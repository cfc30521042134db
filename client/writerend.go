package client

import (
	"cmp"
	"errors"
	"io/fs"

	"millrace/api"
	"millrace/internal/errs"
)

var errWriterClosed error = errs.E(errs.Invalid, "", "", fs.ErrClosed)

// Abort discards what is not committed, and ends the writer. After Close it does nothing.
func (w *Writer) Abort() {
	if w.life.Err() == nil {
		w.aborted.Store(true)
	}
	w.Abandon()
}

// Abandon ends the writer as the end of its context does: what is not committed goes to the
// worker's recovery directory if WriteOptions.Recover is set, and is discarded otherwise.
func (w *Writer) Abandon() { w.Fail(cmp.Or(w.life.Err(), errWriterClosed)) }

// Fail is Abandon with the error of later calls.
func (w *Writer) Fail(why error) {
	if w.c.suspended.Load() {
		return
	}
	w.cancel()
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.end(why) // it is for later calls
}

// Postpone is Fail for a complete file whose commit has timed out. With WriteOptions.Recover, the worker stores it
// after the outage, unless the path has changed by then. With appendsOnly it does so only for an append.
func (w *Writer) Postpone(why error, appendsOnly bool) {
	w.mu.Lock()
	if w.err == nil && w.recovers() {
		_, r := w.request(api.DraftOp_DRAFT_OP_DISCARD)
		w.postponed = r.GetAppend() || !appendsOnly
	}
	w.mu.Unlock()
	w.Fail(why)
}

// isOfMount reports whether the writer is one of Trees.OpenWriter.
func (w *Writer) isOfMount() bool { return w.inode != 0 && !w.provisional }

// outlasts reports whether the writer can go on after an error.
func (w *Writer) outlasts(err error) bool {
	return w.paused != nil || w.isOfMount() && !w.Outgrown() && errors.Is(err, errs.NoSpace)
}

// fail returns the error of a call, which may be nil, and ends the writer unless it outlasts that.
func (w *Writer) fail(err error) error {
	if err == nil || w.outlasts(err) {
		return errs.WrapOnce(err, "write", w.path)
	}
	return w.end(err)
}

// end ends the writer, and returns what its calls say from now on.
func (w *Writer) end(why error) error {
	if w.err != nil {
		return w.err
	}
	w.err = errs.WrapOnce(why, "write", w.path)
	w.unwatch()
	w.cancel()
	_ = w.receive() // the first error counts
	p := w.paused
	if p != nil {
		<-p.done
		if w.paused = nil; w.resend != nil { // the journal may own the chunk by now
			_ = w.arrived(p.outcome)
		}
	}
	if (w.postponed || p != nil && w.recovers() && !w.draft.Load().probe(w.life)) && w.salvageLater() {
		w.unreserve()
		return w.err
	}
	w.free()
	return w.err
}

// free ends the draft of a writer that has ended, and gives back what that holds.
func (w *Writer) free() {
	if w.recovers() {
		w.salvage(w.life)
	} else if d := w.draft.Load(); d != nil {
		d.discard(w.life)
	}
	w.endDraft()
	w.dropChunk()
	w.release(w.sent)
	w.sent = nil
	w.unreserve()
	w.removeProvisional(w.life)
	w.abandonRewrite(w.life)
	w.setEntry(w.Entry()) // which is held no longer
	w.c.writers.leave(w)
}

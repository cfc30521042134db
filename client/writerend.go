package client

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"time"

	"millrace/api"
	"millrace/internal/errs"
)

// salvageFor bounds the handing over of what is to be kept for recovery.
const salvageFor = 10 * time.Second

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

// end gives back all that the writer has, and returns what its calls say from now on.
func (w *Writer) end(why error) error {
	if w.err != nil {
		return w.err
	}
	w.err = errs.WrapOnce(why, "write", w.path)
	w.unwatch()
	w.cancel()
	_ = w.receive() // the first error counts
	if p := w.paused; p != nil {
		<-p.done
		if w.paused = nil; w.resend != nil { // the journal may own the chunk by now
			_ = w.arrived(p.outcome)
		}
	}
	if w.o.Recover && !w.nameless && !w.aborted.Load() {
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
	return w.err
}

// salvage sends the bytes that the worker may not have, and has it keep the draft. What fails
// is left: the worker also keeps the draft of a writer that it does not hear of any more.
func (w *Writer) salvage(ctx context.Context) {
	if w.draft.Load() == nil && w.filling == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), salvageFor)
	defer cancel()
	f, r := w.request(api.DraftOp_DRAFT_OP_WRITE)
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.current.Load()
	if r.Ref = d.ref(0); d.unreachable.Load() {
		return
	}
	for i, k := range []*chunk{w.sent, w.filling} {
		if k == nil || d.commitSent {
			continue
		}
		r.Number, r.Offset = w.number+uint64(i), k.off
		if _, err := d.ask(ctx, r, k.data); err != nil {
			break
		}
	}
	var whole []byte
	if d.commitSent && w.number == 0 && w.filling != nil { // the commit may have been refused before it began
		whole = w.filling.data
	}
	r.Op, r.Save = api.DraftOp_DRAFT_OP_DISCARD, f.mayHave
	_, _ = d.try(context.WithoutCancel(ctx), r, whole, within(tellFor))
}

package client

import (
	"context"
	"time"

	"millrace/api"
	"millrace/internal/retry"
)

// How a writer with WriteOptions.Recover leaves what it could not commit in its worker's recovery directory.

// salvageFor bounds the sending of those bytes.
const salvageFor = 10 * time.Second

func (w *Writer) recovers() bool { return w.o.Recover && !w.nameless && !w.aborted.Load() }

// salvageLater is for a mount's writer that has ended during an outage, and reports whether it has begun. It keeps the
// draft and its last chunks until the worker answers, for as long as an open file would wait. It never repeats the commit,
// which could overwrite what the program has written after its close failed. The writers of a path keep their order.
func (w *Writer) salvageLater() bool {
	all, path, done := &w.c.writers.salvages, w.path, make(chan struct{})
	earlier, _ := all.Swap(path, done)
	leave := func() {
		all.CompareAndDelete(path, done)
		close(done)
	}
	began := w.c.tasks.tryLong(func(ctx context.Context) {
		defer leave()
		if earlier, ok := earlier.(chan struct{}); ok {
			<-earlier // it ends with ctx too
		}
		w.draft.Load().awaitWorker(ctx, w.postponed)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.free()
	})
	if !began {
		leave()
	}
	return began
}

// awaitWorker returns when the draft's worker answers, or is given up. With leader it also waits for one, which
// has to authorize a commit.
func (f *failover) awaitWorker(ctx context.Context, leader bool) {
	since := time.Now()
	for backoff := (retry.Backoff{}); !f.probe(ctx) || leader && f.c.masters.Leader(ctx) == ""; {
		if !f.mayReturn(ctx, since) || !backoff.Wait(ctx, nil) {
			return
		}
	}
}

// probe reports whether the draft's worker answers, also after the end of ctx.
func (f *failover) probe(ctx context.Context) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.current.Load()
	err := d.notify(context.WithoutCancel(ctx), api.DraftOp_DRAFT_OP_KEEP, false)
	d.unreachable.Store(err != nil)
	return err == nil
}

// mayReturn reports whether a worker that has not answered since a time is worth waiting for.
func (f *failover) mayReturn(ctx context.Context, since time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := f.current.Load().worker.Load()
	return at == nil || f.isPatient(ctx, since, f.c.router.HasOther(*at))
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
	complete := w.postponed
	if !d.commitSent {
		complete = w.sendRest(ctx, d, r) == nil && complete
	}
	var whole []byte
	if d.commitSent && w.number == 0 && w.filling != nil { // the commit may have been refused before it began
		whole = w.filling.data
	}
	r.Op, r.Save = api.DraftOp_DRAFT_OP_DISCARD, f.mayHave
	if complete {
		r.Commit = &api.DraftCommit{Strict: w.depends, Exclusive: w.o.Exclusive, Attr: r.GetAttr(), Repeated: d.commitSent || d.attempt > 0}
		if _, err := d.try(ctx, r, whole, within(salvageFor)); err == nil {
			return
		}
		r.Commit = nil
	}
	_, _ = d.try(context.WithoutCancel(ctx), r, whole, within(tellFor))
}

// sendRest sends the last chunks by r, which then has the number of the last change.
func (w *Writer) sendRest(ctx context.Context, d *draft, r *api.DraftRequest) error {
	for i, k := range []*chunk{w.sent, w.filling} {
		if k == nil {
			continue
		}
		r.Number, r.Offset = w.number+uint64(i), k.off
		if _, err := d.ask(ctx, r, k.data); err != nil {
			return err
		}
	}
	if !w.postponed {
		return nil
	}
	r.Op, r.Number, r.Offset = api.DraftOp_DRAFT_OP_TRUNCATE, r.GetNumber()+1, w.Size() // the step that timed out may have been one
	_, err := d.ask(ctx, r, nil)
	return err
}

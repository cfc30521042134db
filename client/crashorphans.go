package client

import (
	"context"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/internal/ledger"
)

// The session outlasts a crash, so the next process has to end what the writers had begun. Above all, a worker may
// still be making a commit, which must not overwrite what is written from now on.

// draftRecord names a draft in a tree.
type draftRecord struct {
	ID, Path, Slot, User   string
	Mount, Inode, Sequence uint64
}

// commitRecord is a commit of write-through that a worker may have.
type commitRecord struct {
	Worker  block.WorkerID
	Request []byte
}

// keptRecord is an old version that the leader keeps until a rewrite is closed.
type keptRecord struct{ Mount, Inode, Truncation uint64 }

func (w *Writer) recordDraft(f *failover) {
	if w.isOfMount() {
		ledger.Put(w.c.crash.ledger.Load(), &f.record, draftRecord{f.current.Load().id, w.path, f.slot.id, w.user, w.mount, w.inode, f.slot.sequence})
	}
}

// setKept changes rewrite.kept.
func (w *Writer) setKept(truncation uint64) {
	if w.rewrite.kept = truncation; truncation == 0 {
		w.c.crash.ledger.Load().Erase(&w.rewrite.record)
	} else {
		ledger.Put(w.c.crash.ledger.Load(), &w.rewrite.record, keptRecord{w.mount, w.inode, truncation})
	}
}

func (h *Handover) findOrphans(old *ledger.Ledger, floor uint64) {
	adopt(h, old, func(ctx context.Context, d draftRecord) { h.c.fenceDraft(ctx, d, floor) })
	adopt(h, old, h.c.cancelCommit)
	adopt(h, old, h.abandonKept)
}

// adopt carries the records of a type into the new ledger, where they stay until Resume has had end called.
func adopt[T any](h *Handover, old *ledger.Ledger, end func(context.Context, T)) {
	for r := range ledger.All[T](old) {
		l, record := h.c.crash.ledger.Load(), ledger.Slot(0)
		ledger.Put(l, &record, r)
		h.c.crash.fenced, h.orphans = make(chan struct{}), append(h.orphans, func(ctx context.Context) {
			end(ctx, r)
			l.Erase(&record)
		})
	}
}

func (h *Handover) endOrphans(ctx context.Context) {
	defer close(h.c.crash.fenced)
	var all errgroup.Group
	all.SetLimit(maxParallel)
	for _, end := range h.orphans {
		all.Go(func() error { end(ctx); return nil })
	}
	_ = all.Wait() // none fails
}

// fenceDraft begins another attempt, and discards that. If it times out, so has the worker's commit.
func (c *Client) fenceDraft(ctx context.Context, d draftRecord, attempts uint64) {
	f := &failover{
		c: c, slot: slot{d.Slot, d.Sequence}, attempts: attempts,
		last: &api.DraftRequest{Id: d.ID, MountId: d.Mount, Inode: d.Inode, Path: []byte(d.Path), User: d.User},
	}
	f.current.Store(&draft{c: c, id: d.ID, mount: d.Mount, path: d.Path, slot: f.slot})
	if f.resume(ctx) == nil {
		f.current.Load().tell(ctx, api.DraftOp_DRAFT_OP_DISCARD, true)
	}
}

// cancelCommit has the worker keep the draft for recovery.
func (c *Client) cancelCommit(ctx context.Context, commit commitRecord) {
	r := &api.DraftRequest{}
	_ = proto.Unmarshal(commit.Request, r) // this binary has made it
	r.Op, r.Commit = api.DraftOp_DRAFT_OP_DISCARD, nil
	d := &draft{c: c, id: r.GetId()}
	d.worker.Store(&commit.Worker)
	_, _ = d.ask(ctx, r, nil) // as in fenceDraft
}

// abandonKept makes a recovery file of the version, unless its writer continues.
func (h *Handover) abandonKept(ctx context.Context, k keptRecord) {
	for number := range h.writers {
		if h.saved[number-1].KeptTruncation == k.Truncation {
			return
		}
	}
	h.c.trees.tell(ctx, writerStep(api.TreeWriterStep_KIND_ABANDON, k.Mount, k.Inode, k.Truncation))
}

// awaitFenced comes before a commit or a change of locks.
func (r *crashRecords) awaitFenced(ctx context.Context) error {
	if r.fenced == nil {
		return nil
	}
	select {
	case <-r.fenced:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

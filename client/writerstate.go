package client

import (
	"context"
	"errors"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/writebuf"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// writerState is a Writer in a Handover.
type writerState struct {
	User, Path, TreeTag         string
	Mount, Inode, Fence, Number uint64
	Size, BaseLength, Synced    int64
	Jumps                       int

	Provisional, InTree, Nameless, Outgrown, Refused      bool
	Depends, Changed, Appended, Edited, Shortened, Sequel bool

	Options WriteOptions
	Entry   *Entry
	Attr    attr.FlatChange
	Err     errs.Flat

	ReservedPath, ReservedBy                      string
	Truncation, TruncationSession, KeptTruncation uint64

	Filling, Stuck *writebuf.Change
	Draft          *draftState
}

// draftState is a failover and its current attempt.
type draftState struct {
	ID, Path, Slot                            string
	Sequence, Attempt, Attempts, Taken, Saved uint64
	Worker                                    *block.WorkerID
	Bound, MayHave, Recording, InTree, Gone   bool
	CommitAt                                  time.Time
	CommitSent, Committed                     bool
	Broken                                    errs.Flat
	Journal                                   []writebuf.Change
}

func (w *Writer) prepareHandover(ctx context.Context) error {
	if err := w.Paused(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.quiesce(); w.paused != nil {
		return err
	}
	if f := w.draft.Load(); f != nil && w.err != nil { // see salvageLater
		return errs.E(errs.Busy, "write", w.path, errors.New("its close has failed, and it waits for its worker to keep it for recovery"))
	} else if f != nil {
		f.trySave(ctx)
	}
	return nil
}

// trySave asks for a savepoint, if the journal is worth it.
func (f *failover) trySave(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if all := f.journal.Changes(); len(all) > 1 && !f.bound && f.commitAt.IsZero() && ctx.Err() == nil {
		_, _ = f.do(ctx, f.request(api.DraftOp_DRAFT_OP_SAVE, all[len(all)-1].Number), nil) // else the journal is carried
	}
}

func (w *Writer) save() writerState {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := writerState{
		User: w.user, Mount: w.mount, Inode: w.inode, Provisional: w.provisional, Path: w.path, InTree: w.inTree, TreeTag: w.treeTag,
		BaseLength: w.baseLength, Depends: w.depends, Changed: w.changed, Appended: w.appended, Edited: w.edited,
		Shortened: w.shortened, Nameless: w.nameless, Sequel: w.sequel, Synced: w.synced, Refused: w.refused, Fence: w.fence,
		Number: w.number, Jumps: w.jumps,
		Size: w.Size(), Entry: w.Entry(), Outgrown: w.Outgrown(), Options: w.o, Attr: attr.Flatten(w.attr), Err: errs.Flatten(w.err),
		Truncation: w.rewrite.pending.GetId(), TruncationSession: w.rewrite.pending.GetSession(), KeptTruncation: w.rewrite.kept,
		Filling: w.filling.save(), Stuck: w.sent.save(),
	}
	if r := w.reserved.Load(); r != nil {
		s.ReservedPath, s.ReservedBy = r.path, r.holder
	}
	if f := w.draft.Load(); f != nil {
		s.Draft = f.save()
	}
	return s
}

func (s *writerState) restore(ctx context.Context, c *Client, awaited func()) *Writer {
	w := &Writer{
		user: s.User, mount: s.Mount, inode: s.Inode, provisional: s.Provisional, path: s.Path, inTree: s.InTree, treeTag: s.TreeTag,
		baseLength: s.BaseLength, depends: s.Depends, changed: s.Changed, appended: s.Appended, edited: s.Edited,
		shortened: s.Shortened, nameless: s.Nameless, sequel: s.Sequel, synced: s.Synced, refused: s.Refused, fence: s.Fence,
		number: s.Number, jumps: s.Jumps,
		c: c, o: s.Options, attr: s.Attr.Change(), err: s.Err.Err(),
	}
	w.setKept(s.KeptTruncation)
	w.size.Store(s.Size)
	w.entry.Store(s.Entry)
	w.outgrown.Store(s.Outgrown)
	w.filling, w.sent = w.restoreChunk(s.Filling), w.restoreChunk(s.Stuck)
	if s.ReservedBy != "" {
		w.reserved.Store(&reservation{s.ReservedPath, s.ReservedBy})
	}
	if s.TruncationSession != 0 {
		w.rewrite.pending = &api.Truncation{Id: s.Truncation, Session: s.TruncationSession}
		c.trees.rewriters.awaited.Store(w, awaited)
	}
	_, _ = w.begin(ctx) // a suspended client refuses none
	if s.Draft != nil {
		s.Draft.restore(w)
	}
	if w.err != nil {
		c.writers.leave(w)
	}
	return w
}

func (k *chunk) save() *writebuf.Change {
	if k == nil {
		return nil
	}
	return &writebuf.Change{Offset: k.off, Data: k.data}
}

// restoreChunk takes no memory of the shared budget, which may give less.
func (w *Writer) restoreChunk(c *writebuf.Change) *chunk {
	if c == nil {
		return nil
	}
	pool := writebuf.New(largeBuffers)
	return &chunk{c.Offset, append(pool.Grow(w.user, nil, len(c.Data)), c.Data...), pool}
}

func (f *failover) save() *draftState {
	f.mu.Lock()
	defer f.mu.Unlock()
	d := f.current.Load()
	return &draftState{
		ID: d.id, Path: d.path, Slot: f.slot.id, Sequence: f.slot.sequence, Attempt: d.attempt, Worker: d.worker.Load(),
		Attempts: f.attempts, Taken: f.taken, Saved: f.saved, Bound: f.bound, MayHave: f.mayHave, Recording: f.recording,
		InTree: f.inTree, Gone: f.gone,
		Broken: errs.Flatten(f.broken), Journal: f.journal.Changes(), CommitAt: f.commitAt, CommitSent: d.commitSent, Committed: f.committed,
	}
}

func (s *draftState) restore(w *Writer) {
	f := &failover{
		c: w.c, slot: slot{s.Slot, s.Sequence}, journal: w.c.writers.journals.NewJournal(w.user), broken: s.Broken.Err(),
		attempts: s.Attempts, taken: s.Taken, saved: s.Saved, bound: s.Bound, mayHave: s.MayHave, recording: s.Recording,
		inTree: s.InTree, gone: s.Gone, commitAt: s.CommitAt, committed: s.Committed,
	}
	for _, c := range s.Journal {
		f.journal.Add(c, nil)
	}
	d := &draft{c: w.c, id: s.ID, mount: w.mount, path: s.Path, outgrown: &w.outgrown, slot: f.slot, record: &f.record, attempt: s.Attempt, commitSent: s.CommitSent}
	d.worker.Store(s.Worker)
	f.current.Store(d)
	w.draft.Store(f)
	w.recordDraft(f)
	_, f.last = w.request(api.DraftOp_DRAFT_OP_KEEP)
}

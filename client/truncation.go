package client

import (
	"context"
	"sync"
	"time"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/ledger"
	"millrace/internal/wait"
)

// The writer's side of pending truncations; see package cachemaster/tree.

const (
	// truncationTimeout bounds the wait for another mount's commit, which is asked about after each truncationPause.
	truncationTimeout = 2 * time.Minute
	truncationPause   = 50 * time.Millisecond
)

// rewrite is what the leader holds for a writer that has emptied its file.
type rewrite struct {
	pending *api.Truncation // nil after the next commit
	kept    uint64          // the truncation whose old version may be kept; 0 for none
	record  ledger.Slot     // of that
}

// rewriters are the writers that may have a pending truncation. It is safe for concurrent use.
type rewriters struct {
	awaited sync.Map // of each *Writer, the func() that has it committed
}

func (r *rewriters) byInode() map[uint64][]func() {
	all := make(map[uint64][]func())
	for key, value := range r.awaited.Range {
		w, _ := key.(*Writer)
		awaited, _ := value.(func())
		all[w.inode] = append(all[w.inode], awaited)
	}
	return all
}

// Empty is O_TRUNC for a writer of OpenWriter whose Entry is the newest version. The file keeps its bytes
// until the next commit of any writer, and for good if this one ends before that. awaited, which must not
// block, is called while another mount waits for that commit.
func (t *Trees) Empty(w *Writer, awaited func()) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.quiesce(); err != nil {
		return err
	}
	e := w.Entry()
	if e.Size > 0 && w.rewrite.pending == nil {
		if err := t.beginTruncation(w, awaited); err != nil {
			return errs.WrapOnce(err, "truncate", w.path)
		}
	}
	if err := w.reset(e); err != nil {
		return err
	}
	if w.synced = 0; e.Size > 0 {
		w.baseLength, w.depends = 0, true
		w.resize(0)
	}
	return nil
}

func (t *Trees) beginTruncation(w *Writer, awaited func()) error {
	t.rewriters.awaited.Store(w, awaited) // before the leader can ask for it
	op := writerStep(api.TreeWriterStep_KIND_TRUNCATE, w.mount, w.inode, 0)
	e, err := seen(t.Fenced(w.fence).change(w.life, op))
	if err != nil {
		t.rewriters.awaited.Delete(w)
		return err
	}
	w.rewrite.pending = &api.Truncation{Id: e.Inode().Truncation, Session: op.GetStamp().GetSession()}
	return nil
}

// Rewriting reports whether the writer has emptied a file that had bytes, and has not committed since; and
// whether that is a pending truncation, which the leader knows of.
func (w *Writer) Rewriting() (emptied, pending bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	pending = w.rewrite.pending != nil
	return pending || w.changed && !w.depends && w.Entry() != nil && w.Entry().Size > 0, pending
}

// rewriteCommitted follows a commit.
func (w *Writer) rewriteCommitted(c *api.DraftCommit) {
	if w.rewrite.pending == nil || c.GetAside() {
		return
	}
	if c.GetOpen() {
		w.finishRewrite() // a writer keeps one version at most
		w.setKept(w.rewrite.pending.GetId())
	}
	w.rewrite.pending = nil
	w.c.trees.rewriters.awaited.Delete(w)
}

// Finish says that a program has closed or synced all that a writer has committed.
func (*Trees) Finish(w *Writer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.synced = w.Size()
	w.finishRewrite()
}

func (w *Writer) finishRewrite() {
	if id := w.rewrite.kept; id != 0 && w.c.trees.tell(w.life, writerStep(api.TreeWriterStep_KIND_FINISH, w.mount, w.inode, id)) {
		w.setKept(0)
	}
}

// abandonRewrite tells the leader that no close will come. If that fails, a truncation lapses after the
// next renewal, and a kept version can be recovered when the session ends.
func (w *Writer) abandonRewrite(ctx context.Context) {
	for _, id := range []uint64{w.rewrite.pending.GetId(), w.rewrite.kept} {
		if id != 0 {
			w.c.trees.rewriters.awaited.Delete(w)
			w.c.trees.tell(context.WithoutCancel(ctx), writerStep(api.TreeWriterStep_KIND_ABANDON, w.mount, w.inode, id))
		}
	}
	w.setKept(0)
	w.rewrite.pending = nil
}

// tell makes a change that no program waits for, and reports whether it has.
func (t *Trees) tell(ctx context.Context, op *api.TreeOp) bool {
	ctx, cancel := context.WithTimeout(ctx, tellFor)
	defer cancel()
	_, err := t.change(ctx, op)
	return err == nil
}

// reviewTruncations has those of the session committed that are awaited, and those lapse whose writers have ended.
func (t *Trees) reviewTruncations(all []*api.PendingTruncation) {
	writers := t.rewriters.byInode()
	for _, x := range all {
		if len(writers[x.GetInode()]) == 0 {
			t.c.tasks.try(func(ctx context.Context) { // else after the next renewal
				t.tell(ctx, writerStep(api.TreeWriterStep_KIND_LAPSE, x.GetVolume(), x.GetInode(), x.GetId()))
			})
		} else if x.GetAwaited() {
			for _, awaited := range writers[x.GetInode()] {
				awaited()
			}
		}
	}
}

// AwaitTruncation returns the file of e when its pending truncations have taken effect, which takes about a
// second, or have lapsed with the sessions of mounts that are dead.
func (t *Trees) AwaitTruncation(ctx context.Context, e *Entry) (_ *Entry, err error) {
	inode, left := e.Inode(), truncationTimeout // an outage does not count
	for asked := uint64(0); err == nil && e.Inode().Truncation != 0; {
		switch id := e.Inode().Truncation; {
		case id > inode.Truncation && e.Inode().Version > inode.Version: // it was called after the caller's open
			return e, nil
		case left <= 0:
			return nil, errs.Errorf(errs.Busy, "another mount is rewriting the file, and has not committed it within %v", truncationTimeout).
				WithHint("see the log of that mount")
		case id > asked:
			asked = id
			e, err = seen(t.change(ctx, writerStep(api.TreeWriterStep_KIND_AWAIT, e.MountID, inode.Number, 0)))
		default:
			left -= truncationPause
			_ = wait.For(ctx, truncationPause) // the call tells
			e, err = t.Stat(ctx, inode.Number)
		}
	}
	return e, err
}

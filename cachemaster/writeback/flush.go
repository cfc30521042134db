package writeback

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	// flushPoll bounds one call of Flush, and flushLife is how long a flush outlasts its last call.
	flushPoll, flushLife = time.Second, 5 * time.Second
	maxFlushes           = 4096
	// MaxFailed bounds the keys that a flush names.
	MaxFailed = 100
)

// flushID says what a flush waits for: the changes at and below a path up to a number.
type flushID struct {
	path string
	mark uint64
}

// flush is a pass that hurries the keys of a flushID. It is done when it has found none twice in a
// row: a rename may take one to where the pass has been.
type flush struct {
	flushID

	began time.Time
	done  chan struct{}

	// These are the scheduler's until done is closed.
	waits       bool
	ended       time.Time
	emptyPasses int
	failed      []*api.PendingKey

	// These are guarded by the volume's lock.
	pass  *pass // nil when it is done
	asked time.Time
	needs uint64 // the last change whose round it waits for
}

// Flush starts the uploads of what was committed at and below a path when the trees' counter was at
// mark, and waits a moment. When it is done, failed has what has not reached its key, or more than
// MaxFailed of that.
func (u *Uploader) Flush(ctx context.Context, m fsm.Mount, path string, mark uint64) (done bool, failed []*api.PendingKey, _ error) {
	v, err := u.volume(m.ID)
	if err != nil {
		return false, nil, err
	}
	f, err := v.awaitKeys(ctx, flushID{path, mark})
	if f == nil || !v.awaitIndex(ctx, m, f.ended) {
		return false, nil, cmp.Or(err, ctx.Err())
	}
	failed = slices.Clone(f.failed)
	err = u.Trees.Read(func(t *tree.Tx) error {
		for c := range conflictsAt(t, m, path, "") {
			if len(failed) > MaxFailed {
				break
			}
			failed = append(failed, describeConflict(t, m, c))
		}
		return nil
	})
	return true, failed, err
}

// HasPending reports whether any change at or below a path is pending.
func (u *Uploader) HasPending(m fsm.Mount, path string) (has bool) {
	_ = u.Trees.Read(func(t *tree.Tx) error { // damage stops the master
		for range pendingAt(t, m.ID, path, "") {
			has = true
			break
		}
		return nil
	})
	return has
}

// awaitKeys returns a flush if it is done within a moment, and else nil.
func (v *volume) awaitKeys(ctx context.Context, id flushID) (*flush, error) {
	f, err := v.join(id)
	if err != nil {
		return nil, err
	}
	select {
	case <-f.done:
		return f, nil
	case <-time.After(flushPoll):
	case <-ctx.Done():
	}
	return nil, ctx.Err()
}

func (v *volume) join(id flushID) (*flush, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.flushes) == maxFlushes {
		maps.DeleteFunc(v.flushes, func(_ flushID, f *flush) bool { return f.pass == nil })
	}
	f := v.flushes[id]
	if f == nil && len(v.flushes) == maxFlushes {
		return nil, errs.Errorf(errs.Unavailable, "%d flushes are under way", maxFlushes)
	} else if f == nil {
		f = &flush{flushID: id, began: time.Now(), done: make(chan struct{})}
		f.pass = &pass{
			keys: func(b *batch, after string) iter.Seq2[string, *tree.Key] {
				return pendingAt(b.Tx, v.id, id.path, after)
			},
			visit: func(b *batch, k *tree.Key) bool { return v.visitFlushed(b, k, f) },
			end:   func() { v.endPass(f) },
		}
		v.flushes[id] = f
		await.Poke(v.wake)
	}
	f.asked = time.Now()
	return f, nil
}

// flushPasses returns those of the flushes that somebody still waits for.
func (v *volume) flushPasses() (passes []*pass) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.flushes, func(_ flushID, f *flush) bool { return time.Since(f.asked) > flushLife })
	for _, f := range v.flushes {
		if f.pass != nil {
			passes = append(passes, f.pass)
		}
	}
	return passes
}

// urgentUpTo returns the number up to which changes anywhere in the volume have no time to wait.
func (v *volume) urgentUpTo() (n uint64) {
	if v.Trees.Mount(v.id).Options[ufs.OptionWrite] != ufs.WriteBack || v.space.isShort() {
		return math.MaxUint64
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, f := range v.flushes {
		n = max(n, f.needs)
	}
	return n
}

func (v *volume) visitFlushed(b *batch, k *tree.Key, f *flush) bool {
	if k.GetPending().GetOrder() > f.mark || k.In(tree.Open) && b.Target(k).GetProvisional() {
		return true
	}
	refused := b.heldBy(k)
	if k.In(tree.Refused) && refused == nil {
		refused = k
	}
	switch {
	case refused != nil && (f.supersedes(refused) || f.supersedes(k)): // the next round may do without the refused state
		v.needRound(f, b.state.GetNext())
	case refused != nil && (v.wasRetried(refused, f) || b.heldBy(refused) != nil):
		if len(f.failed) <= MaxFailed {
			f.failed = append(f.failed, v.describe(b.round, v.Trees.Mount(v.id), k))
		}
		return true
	case refused != nil:
		v.want(b, refused)
	case k.In(tree.Open):
		b.close = append(b.close, k)
	case k.IsOrdered():
		v.needRound(f, max(k.GetLast(), cmp.Or(heirKey(b.Tx, k, b.Target(k)), k).GetLast()))
	default:
		v.want(b, k)
	}
	f.waits = true
	return true
}

// supersedes reports whether the flush is for a later state of k than the pinned one.
func (f *flush) supersedes(k *tree.Key) bool {
	return k.IsPinned() && k.GetPinned().GetNext().GetOrder() <= f.mark
}

func (v *volume) needRound(f *flush, number uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	f.needs = max(f.needs, number)
}

// wasRetried reports whether a key was refused again during a flush. An attempt without an end does
// not count: it may never have been sent.
func (v *volume) wasRetried(k *tree.Key, f *flush) bool {
	return k.GetAttempt() == 0 && !v.isRunning(k.Name) && !at(k.GetAttemptNs()).Before(f.began)
}

func (v *volume) endPass(f *flush) {
	if f.emptyPasses++; f.waits {
		f.emptyPasses = 0
	} else {
		await.Poke(v.wake)
	}
	if f.waits = false; f.emptyPasses < 2 {
		f.failed = nil
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	f.pass, f.needs, f.ended = nil, 0, time.Now()
	close(f.done)
}

package scheduler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"millrace/block"
	"millrace/cachemaster/internal/members"
	"millrace/loadjob"
)

// dispatch gives items to live workers and starts tasks. It returns after
// what time an item or worker that was put off may be tried; 0 if none was.
func (r *jobRun) dispatch(ctx context.Context) (retry time.Duration) {
	live := make(map[string]members.Worker)
	for _, p := range r.s.Members.Live() {
		live[p.ID] = p
	}
	slow := make(map[string]bool)
	for _, p := range r.s.Members.Reachable() {
		slow[p.ID] = true
	}
	st := r.s.Raft.State()
	placement := st.Placement()
	now := r.s.Clock.Now()

	r.mu.Lock()
	defer r.mu.Unlock()
	for id, w := range r.workers {
		if _, ok := live[id]; !ok || w.avoid.After(now) {
			r.waiting = append(r.waiting, w.queue...)
			w.queue = nil
		}
		if !slow[id] {
			for _, cancel := range w.tasks {
				cancel(errLost) // what it does is done elsewhere
			}
		}
	}
	later := func(t time.Time) {
		if d := max(t.Sub(now), time.Millisecond); retry == 0 || d < retry {
			retry = d
		}
	}
	// The oldest first, since the cursor waits for them.
	slices.SortFunc(r.waiting, byNumber)
	kept := r.waiting[:0]
	for _, w := range r.waiting {
		if w.notBefore.After(now) {
			later(w.notBefore)
			kept = append(kept, w)
			continue
		}
		if err := w.stranded(placement, slow); err != nil {
			r.round.Done(loadjob.Result{Number: w.item.Number, Err: err})
			continue
		}
		id, until := r.owner(w, placement, live, now)
		if id == "" {
			if !until.IsZero() {
				later(until)
			}
			kept = append(kept, w)
			continue
		}
		r.worker(id).insert(w)
	}
	clear(r.waiting[len(kept):])
	r.waiting = kept
	if len(live) == 0 && len(kept) > 0 {
		r.waitFor(waitLiveWorker)
	} else {
		r.waitFor("")
	}
	r.startTasks(ctx, live, placement.Epoch, st.Jobs[r.job.ID].Spec.Options)
	return retry
}

// insert puts an item at its place in the queue.
func (w *jobWorker) insert(item *work) {
	i, _ := slices.BinarySearchFunc(w.queue, item, byNumber)
	w.queue = slices.Insert(w.queue, i, item)
}

// byNumber orders items as they were planned.
func byNumber(a, b *work) int { return cmp.Compare(a.item.Number, b.item.Number) }

// worker returns what the run has on a worker. The lock is held.
func (r *jobRun) worker(id string) *jobWorker {
	w := r.workers[id]
	if w == nil {
		w = &jobWorker{tasks: make(map[uint64]context.CancelCauseFunc)}
		r.workers[id] = w
	}
	return w
}

// ownerAttempts is how often an item is tried on its owner while that is live,
// before another worker is: reads look for the bytes at the owner. Where the
// under-store refuses the owner, another one is tried at once.
const ownerAttempts = 3

// owner returns the best live worker for an item, or when one that is avoided
// may be tried. The lock is held.
func (r *jobRun) owner(w *work, p block.Placement, live map[string]members.Worker, now time.Time) (id string, until time.Time) {
	key := block.Key{File: w.item.Ticket.FileID, Index: w.item.FirstBlock}
	tried := "" // the under-store may serve others, if there are any
	for _, owner := range p.Owners(key, w.item.Ticket.Length, len(p.Workers)) {
		if _, ok := live[string(owner)]; !ok || slices.Contains(w.holders, string(owner)) {
			continue
		}
		if tried == "" && string(owner) == w.last && (w.refused || w.attempts >= ownerAttempts) {
			tried = w.last
			continue
		}
		if avoid := r.worker(string(owner)).avoid; avoid.After(now) {
			if until.IsZero() || avoid.Before(until) {
				until = avoid
			}
			if w.attempts < ownerAttempts {
				return "", until
			}
			continue
		}
		return string(owner), time.Time{}
	}
	if tried != "" && until.IsZero() {
		if avoid := r.worker(tried).avoid; avoid.After(now) {
			return "", avoid
		}
		return tried, time.Time{}
	}
	return "", until
}

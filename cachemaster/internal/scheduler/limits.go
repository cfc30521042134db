package scheduler

import (
	"context"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
)

// A job's concurrency is kept here, by how many items are given out. Its bandwidth is kept
// by the workers, who know what has to be fetched: each one that has work gets an equal
// share, with its tasks, and by a task without items while those run.

// shareInterval is how often a worker is told its share though that has not changed:
// tasks may overtake each other.
const shareInterval = time.Second

// startTasks starts as many tasks as the job's limits allow. The lock is held.
func (r *jobRun) startTasks(ctx context.Context, live map[string]members.Worker, epoch uint64, limits fsm.Options) {
	tasks, free := r.s.cfg.TasksPerWorker, r.s.cfg.Job.Window
	items := r.s.cfg.TaskItems
	if n := limits.Concurrency; n > 0 {
		// Each item that ends frees a slot, whichever task it was of.
		tasks, free, items = n, n-int(r.underWay.Load()), min(items, max(n/max(len(live), 1), 1))
	}
	for free > 0 {
		id := r.mostBehind(tasks)
		if id == "" {
			break
		}
		batch := r.workers[id].take(min(items, free), r.s.cfg.TaskBytes)
		free -= len(batch)
		r.start(ctx, live[id], epoch, batch)
	}
	r.shareBandwidth(ctx, live, limits.Bandwidth)
}

// mostBehind returns, of the workers with fewer than so many tasks, the one whose next
// item is the oldest; "" if none has any. The lock is held.
func (r *jobRun) mostBehind(tasks int) (id string) {
	for other, w := range r.workers {
		if len(w.queue) > 0 && len(w.tasks) < tasks && (id == "" || byNumber(w.queue[0], r.workers[id].queue[0]) < 0) {
			id = other
		}
	}
	return id
}

// take takes up to so many items off the queue, and none once they have so many bytes.
func (w *jobWorker) take(items int, bytes int64) (batch []*work) {
	for len(w.queue) > 0 && len(batch) < items && bytes > 0 {
		batch = append(batch, w.queue[0])
		bytes -= w.queue[0].item.Extent().Length
		w.queue[0] = nil
		w.queue = w.queue[1:]
	}
	return batch
}

// shareBandwidth divides the bandwidth among the workers that have tasks, and tells them.
// The lock is held.
func (r *jobRun) shareBandwidth(ctx context.Context, live map[string]members.Worker, bandwidth int64) {
	if r.paced = r.paced || bandwidth > 0; !r.paced {
		return
	}
	var busy []members.Worker
	for id, w := range r.workers {
		if to, ok := live[id]; ok && len(w.tasks) > 0 {
			busy = append(busy, to)
		}
	}
	r.share = bandwidth / int64(max(len(busy), 1))
	for _, to := range busy {
		w, now := r.workers[to.ID], r.s.Clock.Now()
		if w.telling || w.share == r.share && now.Sub(w.told) < shareInterval {
			continue
		}
		w.telling, w.share, w.told = true, r.share, now
		r.wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, r.s.Workers.Timeout)
			defer cancel()
			_ = r.follow(ctx, to, r.newTask(), nil) // it is told again in a moment
			r.mu.Lock()
			defer r.mu.Unlock()
			w.telling = false
		})
	}
}

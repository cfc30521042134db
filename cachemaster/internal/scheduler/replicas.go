package scheduler

import (
	"fmt"
	"slices"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// An item of a job with replicas goes to one worker after the other, in the order in
// which readers turn to them. So the under-store is read once: the later workers have
// the bytes from the first.

// loadedOn enters that a worker has an item, and sends it on if another one is to.
func (r *jobRun) loadedOn(id string, w *work, result loadjob.Result) {
	if len(w.holders)+1 >= r.job.Spec.Options.Replicas {
		r.done(w, result)
		return
	}
	r.enqueue(&work{item: w.item, holders: append(w.holders, id), loaded: max(w.loaded, result.Loaded)})
}

// stranded returns why an item cannot have a further replica: all workers that are not
// lost have it. It is nil if it can.
func (w *work) stranded(p block.Placement, alive map[string]bool) error {
	lacks := func(o block.PlacedWorker) bool {
		return alive[string(o.ID)] && !slices.Contains(w.holders, string(o.ID))
	}
	if len(w.holders) == 0 || slices.ContainsFunc(p.Workers, lacks) {
		return nil
	}
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("no worker is left for replica %d", len(w.holders)+1)).WithHint("see `millrace workers ls`")
}

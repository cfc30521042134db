package writeback

import (
	"context"
	"iter"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/tree"
)

const (
	// interval is how often a file that keeps changing is uploaded.
	interval = time.Minute
	// largeFile is from which size on a file that is open is uploaded only when it has been quiet for
	// an interval.
	largeFile = 64 << 20
	// retryRefused is how often a key that was refused is tried again.
	retryRefused = 5 * time.Minute

	attemptsPerWorker, maxAttempts = 64, 1024
	// minRest is the least time between two passes over a queue. A pass that was long rests longer.
	minRest = 2 * time.Millisecond
)

// pass goes over pending keys again and again, a page at a time.
type pass struct {
	keys func(t *tree.Tx, after string) iter.Seq2[string, *tree.Key]
	// visit puts into the batch what is to be done for a key, and returns false to end the pass.
	visit func(t *tree.Tx, k *tree.Key, b *batch) bool
	// end, if there is one, follows each pass.
	end func()
	// minRest, if there is one, takes the place of the constant.
	minRest time.Duration

	after        string
	spent        time.Duration
	due          bool // it goes on when it has rested
	turned, rest time.Time
}

// batch is what a page has found to do.
type batch struct {
	now          time.Time
	delay        time.Duration // for which a key must have been quiet
	urgent       uint64        // see urgentUpTo
	start, close []*tree.Key
	oldestUpload uint64 // once it is needed
	blocked      int    // barriers that wait for it
}

func (v *volume) queue(q tree.Queue) func(*tree.Tx, string) iter.Seq2[string, *tree.Key] {
	return func(t *tree.Tx, after string) iter.Seq2[string, *tree.Key] {
		return func(yield func(string, *tree.Key) bool) {
			for k := range t.Queued(v.id, q, after) {
				if !yield(k.Position(), k) {
					return
				}
			}
		}
	}
}

// schedule starts attempts until ctx ends. The passes take turns, so that none waits for a long one.
func (v *volume) schedule(ctx context.Context) {
	var barrierWaits bool
	own := []*pass{
		{keys: v.queue(tree.Open), visit: visitOpen},
		{keys: v.queue(tree.Uploads), visit: v.visitUpload},
		{keys: v.queue(tree.Barriers), visit: func(t *tree.Tx, k *tree.Key, b *batch) bool { return v.visitBarrier(t, k, b, &barrierWaits) }},
		{keys: v.queue(tree.Refused), visit: v.visitRefused, minRest: retryRefused / 10},
	}
	own[2].end = func() { barrierWaits = false }
	for poked := true; ctx.Err() == nil; {
		pause := tick
		for _, p := range slices.Concat(v.flushPasses(), own) {
			p.due = p.due || poked || time.Since(p.turned) >= tick
			if rest := time.Until(p.rest); p.due && rest > 0 {
				pause = min(pause, rest)
			} else if p.due {
				if p.turned, p.due = time.Now(), v.turn(ctx, p); p.due {
					pause = 0
				}
			}
		}
		poked = v.sleep(ctx, pause)
	}
}

// sleep reports whether it was woken, or has not slept at all.
func (v *volume) sleep(ctx context.Context, d time.Duration) bool {
	if d == 0 {
		return true
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-v.wake:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// turn does the next page of a pass, and reports whether more follows.
func (v *volume) turn(ctx context.Context, p *pass) bool {
	more, err := v.page(ctx, p)
	if !more && err == nil {
		if p.after, p.spent = "", 0; p.end != nil {
			p.end()
		}
	}
	return more && err == nil
}

func (v *volume) page(ctx context.Context, p *pass) (more bool, _ error) {
	b, seen, suspended := &batch{now: time.Now(), urgent: v.urgentUpTo()}, 0, false
	err := v.Trees.Read(func(t *tree.Tx) error {
		record := t.Volume(v.id)
		b.delay, suspended = v.burst.delay(b.now, record.GetPendingKeys()+v.uploadedKeys.Load()), record.GetSuspended()
		for position, k := range p.keys(t, p.after) {
			if more = seen == pageKeys; more || !p.visit(t, k, b) {
				break
			}
			p.after, seen = position, seen+1
		}
		return nil
	})
	p.spent += time.Since(b.now)
	if len(b.close) > 0 && err == nil {
		_, err = v.step(ctx, stepsOf(api.TreeKeyStep_KIND_CLOSE, b.close)...)
		more = more || err == nil
	}
	if err == nil && !suspended {
		err = v.start(ctx, b.start)
	}
	switch {
	case err != nil && ctx.Err() == nil:
		v.Log.WarnContext(ctx, "uploads were not started; retrying", "error", err)
		p.rest = time.Now().Add(time.Second)
	case len(b.start) > 0 && (suspended || v.isStalled()):
		p.rest = time.Now().Add(probePause)
	case !more && seen > 0:
		p.rest = time.Now().Add(max(3*p.spent, p.minRest, minRest))
	}
	return more, err
}

// want has the batch start what comes first for the sake of k.
func (v *volume) want(t *tree.Tx, k *tree.Key, b *batch) {
	if !v.mayStart(k.Name, b.now) {
		return
	}
	for _, first := range firstSteps(t, k, 0) {
		if first.Name == k.Name || !first.In(tree.Refused) && v.mayStart(first.Name, b.now) {
			b.start = append(b.start, first)
		}
	}
}

// visitOpen stops waiting for a writer that has gone quiet, and for one of a small file now and then.
func visitOpen(_ *tree.Tx, k *tree.Key, b *batch) bool {
	if b.now.Sub(at(k.GetPending().GetSinceNs())) < interval {
		return false
	}
	if k.GetBytes() > 0 && k.GetBytes() < largeFile || b.now.Sub(at(k.GetChangedNs())) >= interval {
		b.close = append(b.close, k)
	}
	return true
}

func (v *volume) visitUpload(t *tree.Tx, k *tree.Key, b *batch) bool {
	urgent, waited := k.GetPending().GetOrder() <= b.urgent, b.now.Sub(at(k.GetPending().GetSinceNs()))
	if !urgent && waited < b.delay {
		return false
	}
	recent := k.GetStored() != nil && !k.IsDir() && b.now.Sub(at(k.GetAttemptNs())) < interval && !v.retries.Contains(k.Name)
	if urgent || !recent && (waited >= interval || b.now.Sub(at(k.GetChangedNs())) >= b.delay) {
		v.want(t, k, b)
	}
	return true
}

// visitBarrier lets deletes go in parallel, and markers one by one. waits says that an older
// barrier is under way.
func (v *volume) visitBarrier(t *tree.Tx, k *tree.Key, b *batch, waits *bool) bool {
	if b.oldestUpload == 0 {
		b.oldestUpload = oldestUpload(t, v.id)
	}
	switch n := t.InodeOf(k); {
	case k.GetLast() > b.urgent && b.now.Sub(at(k.GetChangedNs())) < b.delay:
		return false
	case k.GetLast() > b.oldestUpload && n.Exists(): // readers wait for it, so those uploads do not sit out their interval
		v.hurried = max(v.hurried, k.GetLast())
		return false
	case k.GetLast() > b.oldestUpload: // a marker may follow
		b.blocked++
		*waits = true
		return b.blocked < pageKeys
	case heldBy(t, k) != nil:
	case n.Exists():
		if !*waits {
			v.want(t, k, b)
		}
		return false
	case heirKey(t, k, n) == nil && !(k.IsDir() && t.HasPendingBelow(k)): // else it waits for keys that may be younger
		v.want(t, k, b)
		*waits = true
	}
	return true
}

func (v *volume) visitRefused(t *tree.Tx, k *tree.Key, b *batch) bool {
	if b.now.Sub(at(k.GetAttemptNs())) >= retryRefused {
		v.want(t, k, b)
	}
	return true
}

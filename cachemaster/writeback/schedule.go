package writeback

import (
	"context"
	"iter"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/tree"
)

const (
	attemptsPerWorker, maxAttempts = 64, 1024
	// minRest is the least time between two passes over a queue. A pass that was long rests longer.
	minRest = 2 * time.Millisecond
)

// pass goes over pending keys again and again, a page at a time.
type pass struct {
	keys func(b *batch, after string) iter.Seq2[string, *tree.Key] // nil for none
	// visit puts into the batch what is to be done for a key, and returns false to end the pass.
	visit func(b *batch, k *tree.Key) bool
	// last, if there is one, adds to the batch of the last page.
	last func(b *batch)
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
	*round // during the page's transaction

	now          time.Time
	delay        time.Duration // for which a key must have been quiet
	urgent       uint64        // see urgentUpTo
	start, close []*tree.Key
	nextRound    bool
	index        *attrindex.Index // may be nil
}

func (b *batch) since(ns int64) time.Duration { return b.now.Sub(at(ns)) }

func (b *batch) isUrgent(k *tree.Key) bool { return k.GetPending().GetOrder() <= b.urgent }

// isQuiet reports whether it is no use waiting for the target of k to change.
func (b *batch) isQuiet(k *tree.Key) bool {
	return k.IsPinned() || b.since(k.GetChangedNs()) >= b.delay
}

func queue(q tree.Queue) func(*batch, string) iter.Seq2[string, *tree.Key] {
	return func(b *batch, after string) iter.Seq2[string, *tree.Key] {
		return func(yield func(string, *tree.Key) bool) {
			for k := range b.Queued(b.volume, q, after) {
				if !yield(k.Position(), k) {
					return
				}
			}
		}
	}
}

// schedule starts attempts until ctx ends. The passes take turns, so that none waits for a long one.
func (v *volume) schedule(ctx context.Context) {
	own := v.passes()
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

// read fills a batch from the next page, and reports whether more follows.
func (p *pass) read(b *batch) bool {
	if seen := 0; p.keys != nil {
		for position, k := range p.keys(b, p.after) {
			if seen == pageKeys {
				return true
			} else if !p.visit(b, k) {
				break
			}
			p.after, seen = position, seen+1
		}
	}
	if p.last != nil {
		p.last(b)
	}
	return false
}

func (v *volume) page(ctx context.Context, p *pass) (more bool, _ error) {
	b, suspended, idle := &batch{now: time.Now(), index: v.indexOf(v.Trees.Mount(v.id))}, false, false
	flushed := v.urgentUpTo()
	err := v.Trees.Read(func(t *tree.Tx) error {
		if b.round, b.urgent = newRound(t, v.id), max(flushed, v.hurried); flushed > 0 { // what a flush waits for, waits for its whole round
			b.urgent = max(b.urgent, b.state.GetCut())
		}
		b.delay, suspended = v.burst.delay(b.now, b.record.GetPendingKeys()+v.uploadedKeys.Load()), b.record.GetSuspended()
		idle = b.record.GetPendingKeys() == 0
		more = p.read(b)
		return nil
	})
	p.spent += time.Since(b.now)
	if len(b.close) > 0 && err == nil {
		_, err = v.step(ctx, stepsOf(api.TreeKeyStep_KIND_CLOSE, b.close)...)
		more = more || err == nil
	}
	if err == nil && !suspended {
		err = v.carryOut(ctx, b)
	}
	switch {
	case err != nil && ctx.Err() == nil:
		v.Log.WarnContext(ctx, "uploads were not started; retrying", "error", err)
		p.rest = time.Now().Add(time.Second)
	case len(b.start) > 0 && (suspended || v.isStalled()):
		p.rest = time.Now().Add(probePause)
	case !more && !idle:
		p.rest = time.Now().Add(max(3*p.spent, p.minRest, minRest))
	}
	return more, err
}

func (v *volume) carryOut(ctx context.Context, b *batch) error {
	err := v.start(ctx, b.start)
	if err == nil && b.nextRound {
		_, err = v.Trees.Apply(ctx, v.id, &api.TreeOp{Change: &api.TreeOp_KeySteps{KeySteps: &api.TreeKeySteps{NextRound: true}}})
		await.Poke(v.wake)
	}
	return err
}

// want has the batch start what comes first for the sake of k.
func (v *volume) want(b *batch, k *tree.Key) {
	if !v.mayStart(k.Name, b.now) {
		return
	}
	for _, first := range b.firstSteps(k, 0) {
		if first.Name == k.Name || !first.In(tree.Refused) && v.mayStart(first.Name, b.now) {
			b.start = append(b.start, first)
		}
	}
}

package route

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

const (
	// bypassAfter is how many small files in a row the keeper declines before readers stop asking it.
	bypassAfter = 16
	// Their reads are reported after reportDelay. Beyond maxUnreported, readers ask the worker themselves.
	reportDelay, reportTimeout, maxUnreported = 100 * time.Millisecond, time.Second, 4096
)

// declinedFiles saves readers of small files the question whether this host keeps a copy. In a shuffled
// epoch the answer is nearly always no, and costs a round trip.
//
// The worker must still count their reads. So it is asked afterwards, in batches, and readers ask it
// again as soon as it has or wants one of those files. It is safe for concurrent use.
type declinedFiles struct {
	inARow atomic.Int64
	reads  chan declinedRead
}

type declinedRead struct {
	keeper block.WorkerID
	ticket *block.Ticket
}

// noteKeeper enters an answer of the keeper.
func (f *Reader) noteKeeper(declined bool) {
	if declined {
		f.avoidKeeper()
	}
	switch d := &f.router.declined; {
	case f.size > smallFile:
	case declined:
		d.inARow.Add(1)
	default:
		d.inARow.Store(0)
	}
}

// bypassedKeeper returns the keeper of the file if that is not worth asking; else "".
func (f *Reader) bypassedKeeper() block.WorkerID {
	if f.size > smallFile || f.router.declined.inARow.Load() < bypassAfter {
		return ""
	}
	if w, _ := f.firstWorker(true); w.replica {
		return w.id
	}
	return ""
}

// BypassKeeper sends the reads of a file to its owner if the keeper is not worth asking, and has them reported.
func (f *Reader) BypassKeeper() {
	if f.declinedLeft() > 0 {
		return
	}
	d, keeper := &f.router.declined, f.bypassedKeeper()
	if keeper == "" {
		return
	}
	if f.avoidKeeper(); f.begins() {
		select {
		case d.reads <- declinedRead{keeper, f.Ticket()}:
		default:
			d.inARow.Store(0)
		}
	}
}

// nextBatch waits for reads, and returns their tickets by keeper; nil if ctx ends.
func (d *declinedFiles) nextBatch(ctx context.Context) map[block.WorkerID][]*block.Ticket {
	batch := make(map[block.WorkerID][]*block.Ticket)
	add := func(v declinedRead) { batch[v.keeper] = append(batch[v.keeper], v.ticket) }
	select {
	case v := <-d.reads:
		add(v)
	case <-ctx.Done():
		return nil
	}
	select {
	case <-time.After(reportDelay):
	case <-ctx.Done():
		return nil
	}
	for range len(d.reads) {
		add(<-d.reads)
	}
	return batch
}

// reportDeclined asks about the files that were read past their keepers, until ctx ends.
func (r *Router) reportDeclined(ctx context.Context) {
	for ctx.Err() == nil {
		for id, tickets := range r.declined.nextBatch(ctx) {
			r.askKeeper(ctx, id, tickets)
		}
	}
}

// askKeeper reports reads to a worker, and ends the bypass unless that declines them all.
func (r *Router) askKeeper(ctx context.Context, id block.WorkerID, tickets []*block.Ticket) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	passed, ok := r.descriptors(ctx, id, tickets, blockio.DescriptorOptions{Priority: blockio.PriorityLoad, Optional: true})
	for _, p := range passed {
		if ok = ok && errors.Is(p.Err, errs.NoSpace); p.File != nil {
			_ = p.File.Close() // was only opened
		}
	}
	if !ok {
		r.declined.inARow.Store(0)
	}
}

package route

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
	"millrace/blockio"
)

const (
	// Reads are reported after reportDelay. Those beyond maxUnreported are not.
	reportDelay, reportTimeout, maxUnreported = 100 * time.Millisecond, time.Second, 1 << 14
	// maxPartlyRead bounds the files whose bytes are being added up.
	maxPartlyRead = 4096
)

// reports tells the keepers which files this host has read from other hosts, which is their evidence for a
// copy. A file counts as read when half of its bytes have come, and again after each further length. So it
// does not matter whether a program opens it for each range or once for all epochs, and a look at its header
// counts for nothing. It is safe for concurrent use.
type reports struct {
	queue chan report

	mu    sync.Mutex
	bytes *simplelru.LRU[block.FileID, int64] // that have come, less a length for each report
}

type report struct {
	keeper block.WorkerID
	ticket *block.Ticket
}

func newReports() *reports {
	bytes, _ := simplelru.NewLRU[block.FileID, int64](maxPartlyRead, nil) // fails only for a size below one
	return &reports{queue: make(chan report, maxUnreported), bytes: bytes}
}

// add counts n bytes of a file, and reports whether they complete a read.
func (r *reports) add(id block.FileID, size, n int64) (read bool) {
	if n == size {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	sum, _ := r.bytes.Get(id)
	if sum, read = sum+n, 2*(sum+n) >= size; read {
		sum -= size
	}
	r.bytes.Add(id, sum)
	return read
}

// noteRemoteRead enters n bytes that have come from another host.
func (f *Reader) noteRemoteRead(m *membership, n int) {
	if !m.anyHere || !f.mayKeepReplica(m) || !f.router.reports.add(f.id, f.size, int64(n)) {
		return
	}
	if w, _ := f.firstWorker(true); w.optional {
		select {
		case f.router.reports.queue <- report{w.id, f.Ticket()}:
		default:
		}
	}
}

// nextBatch waits for reports, and returns their tickets by keeper; nil if ctx ends.
func (r *reports) nextBatch(ctx context.Context) map[block.WorkerID][]*block.Ticket {
	batch := make(map[block.WorkerID][]*block.Ticket)
	add := func(v report) { batch[v.keeper] = append(batch[v.keeper], v.ticket) }
	select {
	case v := <-r.queue:
		add(v)
	case <-ctx.Done():
		return nil
	}
	select {
	case <-time.After(reportDelay):
	case <-ctx.Done():
		return nil
	}
	for range len(r.queue) {
		add(<-r.queue)
	}
	return batch
}

// sendReports runs until ctx ends.
func (r *Router) sendReports(ctx context.Context) {
	for ctx.Err() == nil {
		for id, tickets := range r.reports.nextBatch(ctx) {
			r.report(ctx, id, tickets)
		}
	}
}

// report sends one batch. If a keeper takes none, readers must ask it.
func (r *Router) report(ctx context.Context, id block.WorkerID, tickets []*block.Ticket) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	passed, ok := r.descriptors(ctx, id, tickets, blockio.DescriptorOptions{Priority: blockio.PriorityLoad, Optional: true, WasRead: true})
	if !ok {
		r.bypass.declines.Store(0)
	}
	for i, p := range passed {
		if r.bypass.notePassed(tickets[i], p); p.File != nil {
			_ = p.File.Close() // was only opened
		}
	}
}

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
// does not matter whether a program opens it for each range or once for all epochs, and a look at the header
// of a large file counts for next to nothing. It is safe for concurrent use.
type reports struct {
	queue chan report

	mu    sync.Mutex
	bytes *simplelru.LRU[block.FileID, int64] // that have come, less a length for each report
}

type report struct {
	keeper member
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
		case f.router.reports.queue <- report{w, f.Ticket()}:
		default:
		}
	}
}

// sendReports runs until ctx ends, and then sends what is left: a command may end right after its read.
func (r *Router) sendReports(ctx context.Context) {
	for last := false; !last; {
		var batch []report
		select {
		case first := <-r.reports.queue:
			batch = append(batch, first)
			select {
			case <-time.After(reportDelay):
			case <-ctx.Done():
			}
		case <-ctx.Done():
		}
		last = ctx.Err() != nil
		for range len(r.reports.queue) {
			batch = append(batch, <-r.reports.queue)
		}
		byKeeper := make(map[member][]*block.Ticket)
		for _, v := range batch {
			byKeeper[v.keeper] = append(byKeeper[v.keeper], v.ticket)
		}
		for w, tickets := range byKeeper {
			o := blockio.PrefetchOptions{Priority: blockio.PriorityLoad, WasRead: true}
			if err := r.workers.prefetch(context.WithoutCancel(ctx), reportTimeout, &w, tickets, o); err != nil {
				r.deps.Log.DebugContext(ctx, "report reads", "worker", w.id, "error", err)
			}
		}
	}
}

package route

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

const (
	// declinedSlots bounds the declined files that are remembered. They take 4 bytes each.
	declinedSlots = 1 << 20
	// Their reads are reported after reportDelay. Beyond maxUnreported, readers ask the worker themselves.
	reportDelay, reportTimeout, maxUnreported = 100 * time.Millisecond, time.Second, 4096
)

// declinedFiles is a negative cache of the small files of which this host keeps no copy. If a data set
// is larger than the host's cache, that is most files in every epoch, and asking costs a round trip each.
//
// The worker must still count their reads, to admit those that have become popular. So it is asked
// afterwards, in batches, and a file stays here only while the answer is the same. A wrong entry
// costs a read from the owner. It is safe for concurrent use.
type declinedFiles struct {
	reads chan declinedRead

	mu   sync.Mutex
	tags []uint32 // nil before the first file; each displaces the one that has its slot
}

type declinedRead struct {
	keeper block.WorkerID
	ticket *block.Ticket
}

func slotAndTag(id block.FileID) (slot, tag uint32) {
	return binary.LittleEndian.Uint32(id[8:]) % declinedSlots, binary.LittleEndian.Uint32(id[12:]) | 1
}

func (d *declinedFiles) has(id block.FileID) bool {
	slot, tag := slotAndTag(id)
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.tags) > 0 && d.tags[slot] == tag
}

func (d *declinedFiles) set(id block.FileID, declined bool) {
	slot, tag := slotAndTag(id)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tags == nil {
		d.tags = make([]uint32, declinedSlots)
	}
	if !declined {
		tag = 0
	}
	d.tags[slot] = tag
}

// noteDeclined enters a refusal of the keeper.
func (f *Reader) noteDeclined() {
	f.avoidKeeper()
	if f.size <= smallFile {
		f.router.declined.set(f.id, true)
	}
}

// BypassKeeper sends the reads of a file that was declined before to its owner, and has its use reported.
func (f *Reader) BypassKeeper() {
	d := &f.router.declined
	if f.size > smallFile || f.declinedLeft() > 0 || !d.has(f.id) {
		return
	}
	w, _ := f.firstWorker(true)
	if !w.replica { // the placement has changed
		d.set(f.id, false)
		return
	}
	select {
	case d.reads <- declinedRead{w.id, f.Ticket()}:
		f.avoidKeeper()
	default:
		d.set(f.id, false)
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

// askKeeper forgets those of the files that a worker does not decline again.
func (r *Router) askKeeper(ctx context.Context, id block.WorkerID, tickets []*block.Ticket) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	passed, ok := r.descriptors(ctx, id, tickets, blockio.DescriptorOptions{Priority: blockio.PriorityLoad, Optional: true})
	for i, t := range tickets {
		if !ok || !errors.Is(passed[i].Err, errs.NoSpace) {
			r.declined.set(t.FileID, false)
		}
		if ok && passed[i].File != nil {
			_ = passed[i].File.Close() // was only opened
		}
	}
}

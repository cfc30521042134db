package origin

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/block"
)

const (
	// locateShare is the part of a peer's timeout that a query to a master may take.
	locateShare = 4
	// locatePause is for how long no query is sent after a master did not
	// answer, or said that there is no other worker.
	locatePause = time.Second
	// locateBatch bounds the blocks of one query.
	locateBatch = 1024
)

// locator asks the masters which other workers hold blocks. One query is under way at a
// time, and blocks that are wanted meanwhile go with the next, so that many small files
// cost few calls. An answer is only a hint.
type locator struct {
	masters func() []api.LocationServiceClient
	self    block.WorkerID
	timeout time.Duration // of one query
	log     *slog.Logger
	turn    chan struct{} // held during a query

	mu    sync.Mutex
	next  *query
	first int       // which of the masters is asked
	quiet time.Time // no query is sent before
	epoch uint64    // of the placement when that was decided
}

// query is one call to a master.
type query struct {
	hashes []uint64
	named  []string // workers whose addresses are wanted
	done   chan struct{}
	reply  *api.FindBlocksReply // nil if there is none; written before done
}

func newLocator(masters func() []api.LocationServiceClient, self block.WorkerID, timeout time.Duration, log *slog.Logger) *locator {
	return &locator{masters: masters, self: self, timeout: timeout, log: log, turn: make(chan struct{}, 1)}
}

// find returns the live workers that should have the whole block, and apart from them
// the worker id, if that is alive. A new placement epoch ends a pause, since a worker may
// have joined.
func (l *locator) find(ctx context.Context, k block.Key, epoch uint64, id block.WorkerID) (found []*api.Holder, named *api.Holder) {
	q, at, mine := l.join(k.LocationHash(), epoch, id)
	switch {
	case q == nil:
		return nil, nil
	case mine:
		l.ask(ctx, q, epoch)
	default:
		select {
		case <-q.done:
		case <-ctx.Done():
			return nil, nil
		}
	}
	if id != "" {
		if i := slices.IndexFunc(q.reply.GetWorkers(), func(h *api.Holder) bool { return h.GetId() == string(id) }); i >= 0 {
			named = q.reply.GetWorkers()[i]
		}
	}
	if at >= len(q.reply.GetBlocks()) {
		return nil, named
	}
	for _, i := range q.reply.GetBlocks()[at].GetWorkers() {
		if int(i) < len(q.reply.GetWorkers()) && q.reply.GetWorkers()[i] != named {
			found = append(found, q.reply.GetWorkers()[i])
		}
	}
	return found, named
}

// join adds a block to the next query. mine is true for the caller that is to send it.
func (l *locator) join(hash, epoch uint64, id block.WorkerID) (q *query, at int, mine bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if epoch == l.epoch && time.Now().Before(l.quiet) {
		return nil, 0, false
	}
	if l.next == nil || len(l.next.hashes) == locateBatch {
		l.next, mine = &query{done: make(chan struct{})}, true
	}
	l.next.hashes = append(l.next.hashes, hash)
	if id != "" && !slices.Contains(l.next.named, string(id)) {
		l.next.named = append(l.next.named, string(id))
	}
	return l.next, len(l.next.hashes) - 1, mine
}

// ask waits for its turn and asks q.
func (l *locator) ask(ctx context.Context, q *query, epoch uint64) {
	defer close(q.done)
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
	}
	l.mu.Lock()
	if l.next == q {
		l.next = nil // it is complete
	}
	first := l.first
	l.mu.Unlock()
	masters := l.masters()
	if len(masters) == 0 {
		return
	}
	master := masters[first%len(masters)]
	within, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	reply, err := master.FindBlocks(within, &api.FindBlocksRequest{WorkerId: string(l.self), Blocks: q.hashes, Named: q.named})
	if ctx.Err() != nil {
		return // which says nothing about the master
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.log.Debug("asking a master for the holders of blocks", "err", err)
		l.first++
	}
	if err != nil || reply.GetOthers() == 0 {
		l.quiet, l.epoch = time.Now().Add(locatePause), epoch
		return
	}
	q.reply = reply
}

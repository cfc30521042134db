package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// recallingWorker is a localWorker that wants descriptors back.
type recallingWorker struct {
	*localWorker

	mu     sync.Mutex
	answer *blockio.Recalls // nil: it gives none
	since  uint64           // from which the last one was asked for
}

func newRecallingCluster(t *testing.T) (*cluster, *recallingWorker) {
	t.Helper()
	w := &recallingWorker{}
	cl, _ := newLocalClusterWith(t, func(local *localWorker) blockio.Handler {
		w.localWorker = local
		return w
	})
	return cl, w
}

// Recalls implements blockio.Recaller: each answer is given once.
func (w *recallingWorker) Recalls(_ context.Context, since uint64) (blockio.Recalls, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.answer == nil {
		return blockio.Recalls{}, errs.E(errs.Unavailable, "", "", errors.New("not now"))
	}
	v := *w.answer
	w.answer, w.since = nil, since
	return v, nil
}

// say gives the answer to the client's next poll.
func (w *recallingWorker) say(v blockio.Recalls) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answer = &v
}

// The client polls by itself as soon as it has a descriptor, reports its use, and passes
// recalls on.
func TestRecallsAreAskedFor(t *testing.T) {
	cl, w := newRecallingCluster(t)
	c := cl.dial(t)
	heard := make(chan Recall, 2)
	defer c.OnRecall(func(r Recall) { heard <- r })()
	w.say(blockio.Recalls{Position: 7})
	id := cl.ask(t, c, "/a", (*File).Descriptor).FileID
	if r := <-heard; !r.All {
		t.Errorf("heard %+v, want all", r)
	}
	w.say(blockio.Recalls{Position: 8, Idle: blockio.AnyTime, Files: []block.FileID{id}})
	if r := <-heard; r.All || !slices.Equal(r.Files, []block.FileID{id}) {
		t.Errorf("heard %+v, want one file", r)
	}
	must.Eventually(t, "the report of the use", func() bool { return w.touchesOf(id) == 1 })
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.since != 7 {
		t.Errorf("polled from %d, want 7", w.since)
	}
}

package local

import (
	"context"
	"sync"

	"millrace/block"
	"millrace/client"
)

// maxPending bounds the recalled files that are queued for one watcher. Beyond that, the watcher
// is told to close all descriptors.
const maxPending = 4096

// watchers are the connections that subscribe to recalls.
type watchers struct {
	mu  sync.Mutex
	all map[*watcher]struct{}
}

// watcher queues the recalls for one connection.
type watcher struct {
	wake chan struct{} // there is something

	mu    sync.Mutex
	files []block.FileID
	every bool
}

func newWatcher() *watcher { return &watcher{wake: make(chan struct{}, 1)} }

func (w *watchers) add() *watcher {
	x := newWatcher()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = make(map[*watcher]struct{})
	}
	w.all[x] = struct{}{}
	return x
}

func (w *watchers) remove(x *watcher) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.all, x)
}

// recalled queues a recall for all watchers. It does not block.
func (w *watchers) recalled(r client.Recall) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for x := range w.all {
		x.add(r)
	}
}

func (x *watcher) add(r client.Recall) {
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case x.every:
	case r.All || len(x.files)+len(r.Files) > maxPending:
		x.every, x.files = true, nil
	default:
		x.files = append(x.files, r.Files...)
	}
	select {
	case x.wake <- struct{}{}:
	default:
	}
}

// take empties the queue.
func (x *watcher) take() client.Recall {
	x.mu.Lock()
	defer x.mu.Unlock()
	r := client.Recall{All: x.every, Files: x.files}
	x.every, x.files = false, nil
	return r
}

// watch streams recalls until the client disconnects. The first answer is sent at once, and no
// later recall is missed.
func (t *task) watch() error {
	x := t.c.s.watchers.add()
	defer t.c.s.watchers.remove(x)
	ctx := t.wait()
	for err := t.sendRecall(ctx, client.Recall{}); err == nil; {
		select {
		case <-x.wake:
			if r := x.take(); t.getsRecalls() {
				err = t.sendRecall(ctx, r)
			}
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return errDisconnected
}

// sendRecall sends one recall.
func (t *task) sendRecall(ctx context.Context, r client.Recall) error {
	t.c.begin()
	if r.All {
		t.c.a.json = append(t.c.a.json, `{"all":true}`...)
	} else {
		t.c.a.json = appendFiles(t.c.a.json, r.Files)
	}
	return t.c.send(ctx)
}

func appendFiles(b []byte, files []block.FileID) []byte {
	b = append(b, `{"files":[`...)
	for i, id := range files {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, '"')
		b = append(b, id.String()...)
		b = append(b, '"')
	}
	return append(b, "]}"...)
}

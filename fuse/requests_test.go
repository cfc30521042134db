package fuse

import (
	"context"
	"sync/atomic"
	"testing"
)

// TestHookIsTakenBackOnce: a derived context that times out stops its hook twice, and the
// second time another hook may be in its place.
func TestHookIsTakenBackOnce(t *testing.T) {
	r := newRequests(t.Context())
	q := r.context(nil, 0)
	defer q.end()
	stop := q.AfterFunc(func() { t.Error("a hook that was taken back is called") })
	if !stop() {
		t.Error("it was not taken back")
	}
	var called atomic.Bool
	q.AfterFunc(func() { called.Store(true) })
	if stop() {
		t.Error("it was taken back twice")
	}
	q.cancel(context.Canceled)
	r.workers.Wait()
	if !called.Load() {
		t.Error("the later hook is not called")
	}
}

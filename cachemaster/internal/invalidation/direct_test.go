package invalidation

import (
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/internal/await"
)

func TestSilentSubscriberDelaysOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newDirectQueue(await.SystemClock{})
		change := func(p string, confirmed bool, took time.Duration, overdue bool) {
			t.Helper()
			began := time.Now()
			got := q.await(t.Context(), q.add([]string{p}, nil, false), began.Add(holderTimeout))
			if reported := q.newlyOverdue(); got != confirmed || time.Since(began) != took || reported != overdue {
				t.Errorf("%s: confirmed %v after %v, overdue %v", p, got, time.Since(began), reported)
			}
		}
		change("/first", false, holderTimeout, true)
		change("/second", false, 0, false)
		missed := q.take()
		if len(missed.GetPaths()) != 2 {
			t.Errorf("it catches up with %v", missed)
		}
		q.confirm(missed.GetDirect())

		time.Sleep(time.Hour)
		time.AfterFunc(time.Second, func() { q.confirm(q.take().GetDirect()) })
		change("/resumed", true, time.Second, false)
		time.AfterFunc(time.Second, q.end)
		change("/gone", false, time.Second, false)
	})
}

package native

import (
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/session"
)

func TestLeasesDoNotRunUnderAVeto(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, "s3://bucket", nil)
		id := r.commit(&api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{}}}).GetId()
		livesAfter := func(d time.Duration) (lives bool) {
			time.Sleep(d)
			r.read(func(t *tree.Tx) { lives = t.Session(id) != nil })
			return lives
		}
		r.history.vetoed.Store(true)
		during := livesAfter(4 * session.Lease)
		r.history.vetoed.Store(false)
		if !during || !livesAfter(session.Lease/2) {
			t.Fatal("the session has had no time to renew")
		}
		if livesAfter(session.Lease) {
			t.Error("it never expires")
		}
	})
}

package route

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/blockio"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
	"millrace/internal/security"
)

func TestPassesOverTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var on atomic.Bool
		var given, failure atomic.Int32
		p := newTokens(on.Load)
		go p.run(t.Context(), func(context.Context) (*api.GetPassReply, error) {
			if kind := failure.Load(); kind != 0 {
				return nil, errs.Kind(kind)
			}
			return &api.GetPassReply{Pass: []byte{'0' + byte(given.Add(1))}, ValidMs: security.PassLife.Milliseconds()}, nil
		})
		var has string
		conn := sentToken{turn: make(chan struct{}, 1), send: func(_ context.Context, b []byte) error { has = string(b); return nil }}
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if err := conn.update(t.Context(), p); err != nil || has != want {
				t.Fatalf("the worker has the token %q, want %q: %v", has, want, err)
			}
		}
		refuse := func(with error, tries int, final bool) {
			t.Helper()
			if err := p.withRenewal(t.Context(), func() error { tries--; return with }); tries != 0 || Retryable(err) == final {
				t.Fatalf("%d tries are left: %v", tries, err)
			}
		}
		refuse(errs.Permission, 1, true)
		after(time.Minute, "")
		on.Store(true)
		after(tokenCheck, "1")
		after(tokenRenewal, "2")
		refuse(errs.Permission, 2, true)
		refuse(rejected(errs.Permission), 2, false)
		failure.Store(int32(errs.Unavailable))
		after(security.PassLife-tokenRenewal, "4")
		refuse(errs.Permission, 1, true)
		after(tokenRenewal, "4")
		refuse(errs.Permission, 1, false) // it has expired, and the masters may come back
		failure.Store(int32(errs.Permission))
		refuse(rejected(errs.Permission), 1, true)
		on.Store(false)
		after(tokenCheck, "")
	})
}

// closedWorker refuses so many hellos.
type closedWorker struct {
	*workertest.Worker

	refusals atomic.Int32
}

func (w *closedWorker) Greet(blockio.Peer, []byte) (nobody blockio.Guest, err error) {
	if w.refusals.Add(-1) >= 0 {
		err = errs.E(errs.Permission, "", "", errors.New("not yet"))
	}
	return nobody, err
}

func TestRefusedHelloIsTriedAgain(t *testing.T) {
	c := newCluster(t, 0)
	w := &closedWorker{Worker: &workertest.Worker{ID: "w"}}
	w.Handler = w
	w.refusals.Store(3)
	w.Serve(t, "", "")
	c.workers = append(c.workers, w.Worker)
	c.announce()
	tk := c.master.addFile("/f", "v1", 1000, 1<<20, time.Now().Add(time.Hour))
	f := open(t, c.dial(t), "/f")
	check(t, f, workertest.BytesOf(tk), 0, 1000)
}

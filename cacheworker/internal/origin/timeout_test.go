package origin

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/referral"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func TestTimeouts(t *testing.T) {
	for name, c := range map[string]struct {
		through, alive bool
		depth          int
		length         int64
		seconds        float64
	}{
		"a cached block":  {false, true, 0, referral.MinLength, 1},
		"a small file":    {true, true, 0, referral.MinLength - 1, 2},
		"a frozen owner":  {true, false, 0, referral.MinLength, 2},
		"a frozen source": {false, false, 3, referral.MinLength, 2},
		"a busy owner":    {true, true, 0, referral.MinLength, 8},
		"a busy source":   {false, true, 3, referral.MinLength, 11},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := NewPeers(PeersConfig{Placement: placement.NewView("self"), Timeout: time.Second})
			r := peerRead{peers: p, from: &api.Holder{Id: "w"}, through: c.through, depth: c.depth, conn: new(blockio.Conn)}
			r.req.Ticket = &block.Ticket{Length: c.length}
			x, err := p.conns.peer(r.from) // without an address, so no probe succeeds
			must.OK(t, err)
			err = r.call(t.Context(), func(ctx context.Context) error {
				for {
					select {
					case <-ctx.Done():
						return ctx.Err()
					case <-time.After(300 * time.Millisecond):
						if c.alive {
							p.conns.record(r.from, nil)
						}
					}
				}
			})
			if errs.KindOf(err) != errs.Timeout || errors.Is(err, errSilent) == c.alive || r.longest.Seconds() != c.seconds || !x.breaker.IsOpen() {
				t.Errorf("%s: %v after %v", name, err, r.longest)
			}
		})
	}
}

func TestProbe(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	c := newConnections(blockio.DefaultClientConfig())
	x, err := c.peer(&api.Holder{Addresses: &api.WorkerAddresses{Data: l.Addr().String()}})
	must.OK(t, err)
	if x.probe(t.Context(), c.config, 0, 50*time.Millisecond) {
		t.Error("a peer that says no hello is alive")
	}
	server := blockio.NewServer(blockio.DefaultServerConfig(), blockio.Identity{}, nil, slog.New(slog.DiscardHandler), nil)
	served := make(chan error)
	go func() { served <- server.Serve(t.Context(), l) }()
	t.Cleanup(func() { must.OK(t, <-served) })
	if !x.probe(t.Context(), c.config, 0, time.Minute) {
		t.Error("a peer that says hello is not alive")
	}
}

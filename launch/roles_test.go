package launch

import (
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/daemon"
	"millrace/internal/errs"
)

// TestWorkerCountsAsStarted: without masters it does, after they had their time. If they refuse it, never.
func TestWorkerCountsAsStarted(t *testing.T) {
	t.Parallel()
	master, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer master.Close()
	for _, c := range []struct {
		says    errs.Kind
		masters []string
		started bool
	}{
		{errs.Unavailable, nil, true},
		{errs.Unavailable, []string{master.Addr().String()}, false},
		{errs.Invalid, nil, false},
		{errs.Unsupported, nil, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			log := slog.New(slog.DiscardHandler)
			n := &node{log: log, group: daemon.NewGroup(log), settings: &Settings{Cluster: Cluster{Masters: c.masters}}}
			began := time.Now()
			err := n.waitReady(t.Context(), "worker", n.readyOrAlone(t.Context(), func() error { return c.says }))
			if took := time.Since(began); (err == nil) != c.started || c.started && took != registrationWait {
				t.Errorf("%+v: %v after %v", c, err, took)
			}
		})
	}
}

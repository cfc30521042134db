package replica

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/consensus"
	"millrace/internal/must"
)

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// elected returns the only voter of a group, which does not run yet.
func elected(t *testing.T) *Replica {
	t.Helper()
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	store, err := fsm.Open(filepath.Join(dir, "state"), nil)
	must.OK(t, err)
	n := consensus.New(consensus.Config{
		HeartbeatTimeout: time.Second, ElectionTimeout: time.Second, LeaderLeaseTimeout: time.Second,
		CommitTimeout: time.Second, ApplyTimeout: time.Minute, SnapshotInterval: time.Minute,
	}, consensus.Deps{
		Dir: dir, Listener: listen(t), Log: log, FSM: store,
		Applied: func() uint64 { return 0 }, AddressOf: func(string) string { return "" },
	})
	t.Cleanup(func() { must.OK(t, errors.Join(n.Close(), store.Close())) })
	must.OK(t, n.Open(t.Context()))
	must.OK(t, n.Start([]raft.Server{{ID: raft.ServerID(n.ID()), Address: raft.ServerAddress(n.Address())}}))
	must.Eventually(t, "the election", func() bool { return n.CatchUp() == nil })
	return New(Deps{Node: n, Store: store, GRPC: "127.0.0.1:1", Veto: func(context.Context) error { return nil }, Clock: await.SystemClock{}, Log: log})
}

func TestTermThatBeginsDuringAFailingTransferIsServed(t *testing.T) {
	t.Parallel()
	r := elected(t)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	silent := listen(t).Addr().String()
	must.OK(t, r.Node.AddNonvoter("silent", silent))
	running.Go(func() {
		for t.Context().Err() == nil {
			_ = r.Node.Transfer(t.Context(), raft.Server{ID: "silent", Address: raft.ServerAddress(silent)}) // it times out
		}
	})
	running.Go(func() { r.Run(t.Context(), Leader{Prepare: func() {}, Serve: func(context.Context) {}}) })
	must.Eventually(t, "the master to serve", r.Leading)
}

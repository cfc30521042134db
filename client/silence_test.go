package client

import (
	"context"
	"slices"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/size"
)

// quick makes a client notice silence soon.
func quick(c *Config) { c.MasterSilence = size.Duration(20 * time.Millisecond) }

// freeze makes a master silent until the test ends, as SIGSTOP does: what was
// asked is never answered.
func freeze(t *testing.T, m *fakeMaster) {
	t.Helper()
	ch := make(chan struct{})
	m.set(func() { m.frozen = ch })
	t.Cleanup(func() { close(ch) })
}

// TestLeavesAFrozenLeader: every kind of call goes on at the next leader.
func TestLeavesAFrozenLeader(t *testing.T) {
	old, next := newFakeMaster(), newFakeMaster()
	old.serve(t, "127.0.0.1:0")
	next.serve(t, "127.0.0.1:0")
	for _, m := range []*fakeMaster{old, next} {
		m.addFile("/d/x", "1", 5, 1<<20, time.Time{})
	}
	for name, call := range map[string]func(context.Context, *Client) error{
		"stat": func(ctx context.Context, c *Client) error { _, err := c.Stat(ctx, "/d/x", StatOptions{}); return err },
		"list": func(ctx context.Context, c *Client) error {
			for _, err := range c.List(ctx, "/d", ListOptions{}) {
				if err != nil {
					return err
				}
			}
			return nil
		},
		"add": func(ctx context.Context, c *Client) error {
			_, err := c.AddUFS(ctx, "/m", "file:///x", nil)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t, []string{old.addr, next.addr}, quick)
			next.set(func() { next.leader = old.addr })
			if _, err := c.Stat(t.Context(), "/d/x", StatOptions{}); err != nil {
				t.Fatal(err)
			}
			freeze(t, old)
			defer old.set(func() { old.frozen = nil })
			done := make(chan error, 1)
			go func() { done <- call(t.Context(), c) }()
			// Nobody leads for a while, as far as the other one knows.
			select {
			case err := <-done:
				t.Fatalf("a frozen master answered: %v", err)
			case <-time.After(5 * c.cfg.MasterSilence.Std()):
			}
			next.set(func() { next.leader = "" })
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

// TestMembershipLeavesASilentMaster: who is there is heard from another one,
// though the stream from the first one is still open.
func TestMembershipLeavesASilentMaster(t *testing.T) {
	old, next := newFakeMaster(), newFakeMaster()
	old.serve(t, "127.0.0.1:0")
	next.serve(t, "127.0.0.1:0")
	c := dial(t, []string{old.addr, next.addr}, quick)
	first, err := c.router.WorkerIDs(t.Context())
	if err != nil || len(first) != 0 {
		t.Fatalf("%d workers, %v", len(first), err)
	}
	freeze(t, old)
	next.tell(func(m *api.Membership) { m.Workers = []*api.WorkerInfo{{Id: "w", State: "lost"}} })
	// On a busy machine the first one may seem silent before, and be heard again.
	must.Eventually(t, "what the other master tells", func() bool {
		now, _ := c.router.WorkerIDs(t.Context())
		return slices.Equal(now, []block.WorkerID{"w"})
	})
}

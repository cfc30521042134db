package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"millrace/bench/rig"
	"millrace/bench/work"
	"millrace/client"
	"millrace/test/harness"
)

// master is a process with the default configuration, whose addresses outlast its restarts.
type master struct {
	*harness.Process

	group *harness.Cluster
	peak  atomic.Int64 // of anonymous memory in bytes, over all its processes
}

// newMaster configures the only voter of a new group, which ends with the turn.
func newMaster(t *work.Turn, name string) (*master, error) {
	group, err := harness.New(harness.Config{Binary: t.Tool.Binary, Dir: filepath.Join(t.Dir, name), Masters: 1, Env: t.Site.Env})
	if err != nil {
		return nil, err
	}
	t.Defer(group.Close)
	t.Watch(group.Masters()...)
	return &master{Process: group.Masters()[0], group: group}, nil
}

// newPeer configures a master that waits to be added to this one's group.
func (m *master) newPeer() (*master, error) {
	p, err := m.group.AddMaster()
	return &master{Process: p, group: m.group}, err
}

// start does not wait for the master. It watches its memory until it ends.
func (m *master) start() error {
	if err := m.Start(); err != nil {
		return err
	}
	go func(pid int) {
		for range time.Tick(50 * time.Millisecond) {
			n, err := rig.AnonymousRSS(pid)
			if err != nil {
				return
			}
			m.peak.Store(max(m.peak.Load(), n))
		}
	}(m.PID())
	return nil
}

// serve starts the master and returns a new client of it.
func (m *master) serve(ctx context.Context) (*client.Client, error) {
	if err := m.start(); err != nil { //nolint:contextcheck // it does not wait
		return nil, err
	}
	if err := m.Ready(ctx); err != nil {
		return nil, err
	}
	return m.group.Client(ctx, nil)
}

func (m *master) stateFile() string { return filepath.Join(m.DataDir(), "state.db") }

// await waits until the leader's view of this master satisfies a condition, and returns the leader.
func (m *master) await(ctx context.Context, c *client.Client, holds func(client.GroupMember) bool) (leader client.GroupMember, err error) {
	err = m.Until(ctx, func() error {
		members, err := c.Masters(ctx)
		found := false
		for _, member := range members {
			if member.State == "leader" {
				leader = member
			}
			found = found || member.ID == m.Name && holds(member)
		}
		if !found {
			err = errors.Join(err, fmt.Errorf("the group is %+v", members))
		}
		return err
	})
	return leader, err
}

// join runs `millrace masters add` for a waiting master, and returns when that has applied
// what the leader had when the command ended.
func (m *master) join(ctx context.Context, c *client.Client) error {
	if err := m.group.Tool().Run(ctx, os.Stderr, os.Stderr, "masters", "add", m.Name); err != nil {
		return err
	}
	leader, err := m.await(ctx, c, func(g client.GroupMember) bool { return g.State == "follower" })
	if err == nil {
		_, err = m.await(ctx, c, func(g client.GroupMember) bool { return g.AppliedIndex >= leader.AppliedIndex })
	}
	return err
}

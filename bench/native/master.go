package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/launch/process"
)

const stopTimeout = time.Minute

const masterConfig = `[master]
id = %q
data_dir = %q
listen = %q
raft_listen = %q
http_listen = %q
[[master.voter]]
id = %q
raft = %q
`

// master is a process with the default configuration, whose addresses outlast its restarts.
type master struct {
	process.Role

	program    process.Program
	dir        string
	grpc, raft string
	peak       atomic.Int64 // of anonymous memory in bytes, over all its processes
}

// newMaster configures the only voter of a new group, or a master that waits to be added to first's.
func (b *bench) newMaster(ctx context.Context, id string, first *master) (_ *master, err error) {
	m := &master{dir: filepath.Join(b.dir, id)}
	m.Name = id
	for _, address := range []*string{&m.grpc, &m.raft, &m.HTTP} {
		if *address, err = rig.FreeAddress(ctx); err != nil {
			return nil, err
		}
	}
	if first == nil {
		first = m
	}
	file := m.dir + ".toml"
	m.program = process.Program{Binary: b.binary, Masters: []string{first.grpc}, Env: []string{"MILLRACE_CONFIG=" + file}}
	return m, os.WriteFile(file, fmt.Appendf(nil, masterConfig, id, m.dir, m.grpc, m.raft, m.HTTP, first.Name, first.raft), 0o600)
}

// start does not wait for the master. It watches its memory until it ends.
func (m *master) start(ctx context.Context) error {
	cmd := m.program.Command(context.WithoutCancel(ctx), "master", "--log-level", "warn")
	cmd.Stderr = os.Stderr
	if err := m.Start(cmd); err != nil {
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
	if err := m.start(ctx); err != nil {
		return nil, err
	}
	if err := m.Ready(ctx); err != nil {
		return nil, err
	}
	cfg := client.DefaultConfig()
	cfg.Masters = []string{m.grpc}
	return client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
}

func (m *master) stateFile() string { return filepath.Join(m.dir, "state.db") }

func (m *master) cpu() (time.Duration, error) { return rig.CPU(m.PID()) }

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
	if err := m.program.Run(ctx, os.Stderr, os.Stderr, "masters", "add", m.Name); err != nil {
		return err
	}
	leader, err := m.await(ctx, c, func(g client.GroupMember) bool { return g.State == "follower" })
	if err == nil {
		_, err = m.await(ctx, c, func(g client.GroupMember) bool { return g.AppliedIndex >= leader.AppliedIndex })
	}
	return err
}

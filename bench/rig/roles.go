package rig

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"millrace/test/harness"
)

// readyTimeout is how long a role may take until it is ready.
const readyTimeout = 60 * time.Second

// Roles is a cluster of one master, one worker and any number of mounts, each
// a process of its own, so that each one's CPU time is known by itself.
type Roles struct {
	cfg    RolesConfig
	all    *harness.Cluster
	Master *Role
	Worker *Role
	mounts []*Role
}

// RolesConfig says what to run.
type RolesConfig struct {
	Binary  string // bin/millrace
	URI     string // of the under-store bound at /
	Options []string
	// Host is the address at which the worker's data plane listens; empty is
	// loopback's.
	Host   string
	Dir    string   // of all state; made if it is missing
	Cache  string   // as --cache has it
	Env    []string // added to this process's environment
	Stderr io.Writer
}

// Role is one process of a cluster.
type Role = harness.Process

// StartRoles runs a master and a worker, and returns when reads work.
func StartRoles(ctx context.Context, cfg RolesConfig) (*Roles, error) {
	all, err := harness.New(harness.Config{ //nolint:contextcheck // it does not wait
		Binary: cfg.Binary, Dir: cfg.Dir, Masters: 1, Workers: 1, Cache: "1GiB", Stderr: cfg.Stderr,
		Env: append(slices.Clone(cfg.Env), "MILLRACE_CLUSTER_LOG_LEVEL=warn"),
	})
	if err != nil {
		return nil, err
	}
	c := &Roles{cfg: cfg, all: all, Master: all.Masters()[0], Worker: all.Workers()[0]}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, all.Close())
	}
	return c, nil
}

func (c *Roles) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	c.Worker.Args = append(c.Worker.Args, "--cache", c.cfg.Cache)
	if c.cfg.Host != "" {
		data, err := harness.FreeAddress(ctx, net.JoinHostPort(c.cfg.Host, "0"))
		if err != nil {
			return err
		}
		c.Worker.Rebind("data", data)
	}
	if err := c.all.Start(ctx); err != nil {
		return err
	}
	args := []string{"ufs", "add", "/", c.cfg.URI}
	for _, o := range c.cfg.Options {
		args = append(args, "--ufs-opt", o)
	}
	if err := c.Run(ctx, io.Discard, c.cfg.Stderr, args...); err != nil {
		return err
	}
	return c.Run(ctx, io.Discard, c.cfg.Stderr, "status", "--wait", readyTimeout.String())
}

// Mount mounts the cluster at point, which is made, with options as -o has
// them, and returns when it answers.
func (c *Roles) Mount(ctx context.Context, point, options string) (*Role, error) {
	if err := os.MkdirAll(point, 0o755); err != nil {
		return nil, err
	}
	r, err := harness.NewMount(ctx, c.all.Tool(), filepath.Join(c.cfg.Dir, "mounts"), point)
	if err != nil {
		return nil, err
	}
	if r.Stderr = c.cfg.Stderr; options != "" {
		r.Args = append(r.Args, "-o", options)
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := r.Launch(ctx); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	c.mounts = append(c.mounts, r)
	return r, nil
}

// Unmount ends a mount.
func (c *Roles) Unmount(r *Role) error {
	c.mounts = slices.DeleteFunc(c.mounts, func(m *Role) bool { return m == r })
	return r.Terminate(stopTimeout)
}

// Stop ends all processes cleanly, mounts first.
func (c *Roles) Stop() (err error) {
	for _, r := range append(c.mounts, c.Worker, c.Master) {
		err = errors.Join(err, r.Terminate(stopTimeout))
	}
	c.mounts = nil
	return errors.Join(err, c.all.Close())
}

// Kill ends the master and the worker at once.
func (c *Roles) Kill() error { return c.all.Close() }

// Run runs `millrace ARGS...` against the cluster, its output going to the
// given writers.
func (c *Roles) Run(ctx context.Context, stdout, stderr io.Writer, args ...string) error {
	return c.all.Tool().Run(ctx, stdout, stderr, args...)
}

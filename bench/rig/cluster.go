package rig

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	"millrace/launch/process"
	"millrace/test/harness"
)

// stopTimeout is how long a process may take to stop cleanly.
const stopTimeout = 30 * time.Second

// Cluster is a running `millrace up`.
type Cluster struct{ *harness.Up }

// ClusterConfig says what to run.
type ClusterConfig struct {
	Binary     string // bin/millrace
	URI        string // of the under-store
	MountPoint string // empty: no FUSE mount
	// MountOptions are as --mount-opt has them.
	MountOptions string
	Dir          string   // of all state; made if it is missing
	CacheSize    string   // as --cache has it; empty: the default
	CacheDir     string   // empty: below Dir
	Env          []string // added to this process's environment
	Stderr       io.Writer
}

// StartCluster runs `millrace up` and returns when reads work.
func StartCluster(ctx context.Context, cfg ClusterConfig) (*Cluster, error) {
	up := harness.NewUp(process.Program{Binary: cfg.Binary, Env: cfg.Env}, cfg.Dir, cfg.URI, cfg.MountPoint, "--log-level", "warn")
	up.Stderr = cfg.Stderr
	if cfg.MountOptions != "" {
		up.Args = append(up.Args, "--mount-opt", cfg.MountOptions)
	}
	if cfg.CacheDir == "" {
		cfg.CacheDir = filepath.Join(up.Data, "cache")
	}
	if cfg.CacheSize != "" {
		up.Args = append(up.Args, "--cache", cfg.CacheDir+":"+cfg.CacheSize)
	}
	if err := up.Launch(ctx); err != nil {
		return nil, errors.Join(err, up.Close())
	}
	return &Cluster{up}, nil
}

// Stop ends the daemon cleanly.
func (c *Cluster) Stop() error { return c.Terminate(stopTimeout) }

// Run runs `millrace ARGS...` against the cluster, its output going to the
// given writers.
func (c *Cluster) Run(ctx context.Context, stdout, stderr io.Writer, args ...string) error {
	return c.Tool().Run(ctx, stdout, stderr, args...)
}

package system

import (
	"context"
	"fmt"
	"log/slog"
	"path"
	"slices"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/client"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

// What Layout and Up share.

// Gateway is where the first reader finds its gateway.
type Gateway struct{ S3, WebHDFS, Socket string }

// Run runs a command of Millrace.
func (in *Instance) Run(ctx context.Context, args ...string) error {
	_, err := harness.Run(ctx, in.Tool, args...)
	return err
}

// Client returns a client of Millrace, which is closed with the instance. change may be nil.
func (in *Instance) Client(ctx context.Context, change func(*client.Config)) (c *client.Client, err error) {
	if in.Cluster != nil {
		c, err = in.Cluster.Client(ctx, change)
	} else {
		cfg := client.DefaultConfig()
		if cfg.Masters = in.Tool.Masters; change != nil {
			change(&cfg)
		}
		c, err = client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
	}
	if err == nil {
		in.Defer(c.Close)
	}
	return c, err
}

// BySDK is the source of the files below a directory of the namespace.
func BySDK(c *client.Client, dir string) rig.Source {
	return func(ctx context.Context, key string) (rig.File, error) { return c.Open(ctx, path.Join(dir, key)) }
}

func (in *Instance) loadJob(ctx context.Context, dir string) error {
	return in.Run(ctx, "load", "/"+dir)
}

// Released returns the system as a baseline that a release runs.
func (s System) Released(r testenv.Release) System {
	s.Name, s.Kind, s.Release = fmt.Sprintf("%s@%.8s", s.Name, r), score.Baseline, r
	return s
}

// ampleCache is a capacity with which any file has one owner (up to an eighth of the cache), and fits
// into the space for drafts (a tenth).
func (n Needs) ampleCache() int64 { return 11*n.bytes() + 1<<30 }

// bindingFlags returns the options of the bucket's binding as flags.
func (n Needs) bindingFlags(write string, options ...string) (flags []string) {
	if n.Writes > 0 {
		flags = append(flags, "--ufs-opt", "write="+write)
	}
	if n.TTL > 0 {
		flags = append(flags, "--ufs-opt", "ttl="+n.TTL.String())
	}
	for _, o := range options {
		flags = append(flags, "--ufs-opt", o)
	}
	return flags
}

func (m Machine) millraceEnv(e rig.Endpoint) []string {
	return slices.Concat(Env(e), []string{"MILLRACE_CLUSTER_LOG_LEVEL=warn"}, m.Env)
}

// CrashMount kills the serving process of each mount, and returns when they answer again.
func (in *Instance) CrashMount(ctx context.Context) error {
	for _, p := range in.processes {
		if p.MountPoint == "" {
			continue
		}
		if _, err := p.Crash(ctx); err != nil {
			return err
		}
	}
	return nil
}

package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/internal/wait"
	"millrace/test/relay"
)

const (
	objectSize = 64 << 20
	readSize   = 256 << 10 // one page
	readPause  = 5 * time.Millisecond
	// headStart is how long a load runs before the readers come, who so meet it at its
	// full width.
	headStart = 600 * time.Millisecond
)

// build is a running cluster of one binary.
type build struct {
	*rig.Cluster

	client *client.Client
}

func startBuild(ctx context.Context, cfg rig.ClusterConfig) (*build, error) {
	cluster, err := rig.StartCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}
	b, config := &build{Cluster: cluster}, client.DefaultConfig()
	config.Masters, config.ShortCircuit = []string{cluster.Masters}, false // warm reads go through the worker
	if err = cluster.Run(ctx, io.Discard, io.Discard, "load", "/warm"); err == nil {
		b.client, err = client.Dial(ctx, config, slog.New(slog.DiscardHandler), nil)
	}
	if err != nil {
		return nil, errors.Join(err, cluster.Stop())
	}
	return b, nil
}

// scenario is one case of one build, and the sums of its runs.
type scenario struct {
	*build

	name         string
	reads, loads bool

	cold, warm               []time.Duration
	loaded                   int64
	wall, clusterCPU, ownCPU time.Duration
}

// measure adds one run.
func (s *scenario) measure(ctx context.Context, l *relay.Relay, length time.Duration) (err error) {
	if err := errors.Join(drain(ctx, l), s.Run(ctx, io.Discard, io.Discard, "free", "/big", "/cold")); err != nil {
		return err
	}
	if s.loads {
		var job string
		if job, err = s.client.SubmitLoad(ctx, []string{"/big"}); err != nil {
			return err
		}
		defer func() {
			_, canceled := s.client.CancelJob(ctx, job)
			err = errors.Join(err, canceled)
		}()
	}
	if err := wait.For(ctx, headStart); err != nil {
		return err
	}
	before, err := rig.CPU(s.PID())
	if err != nil {
		return err
	}
	l.Take()
	own, began := rig.SelfCPU(), time.Now()
	var g errgroup.Group
	g.Go(func() error { return wait.For(ctx, length) })
	if s.reads {
		g.Go(func() error { return s.read(ctx, "/cold", began.Add(length), &s.cold) })
		g.Go(func() error { return s.read(ctx, "/warm", began.Add(length), &s.warm) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	after, err := rig.CPU(s.PID())
	s.wall += time.Since(began)
	s.clusterCPU += after - before
	s.ownCPU += rig.SelfCPU() - own
	s.loaded += l.Take().Watched
	return err
}

// drain waits until the link is idle: the requests of a canceled load go on to their end.
func drain(ctx context.Context, l *relay.Relay) error {
	for {
		l.Take()
		if err := wait.For(ctx, headStart); err != nil || l.Take().Watched == 0 {
			return err
		}
	}
}

// read reads pages of a file in a random order, none twice before all were read.
func (b *build) read(ctx context.Context, path string, until time.Time, latencies *[]time.Duration) error {
	f, err := b.client.Open(ctx, path)
	if err != nil {
		return err
	}
	defer f.Close()
	buf, pages := make([]byte, readSize), rand.Perm(int(f.Size()/readSize))
	for i := 0; time.Now().Before(until); i++ {
		began := time.Now()
		if n, err := f.ReadAtContext(ctx, buf, int64(pages[i%len(pages)])*readSize); n < readSize {
			return err
		}
		*latencies = append(*latencies, time.Since(began))
		if err := wait.For(ctx, readPause); err != nil {
			return err
		}
	}
	return nil
}

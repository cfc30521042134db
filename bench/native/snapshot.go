package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/client"
	"millrace/internal/wait"
	"millrace/test/harness"
	"millrace/ufs"
)

const (
	snapshotRow     = "snapshot"
	snapshotWriters = 8
	// aloneFor is how long the writers are measured without a job.
	aloneFor = 4 * time.Second
)

// snapshotSite is three masters and three workers with three copies of a tree at /work.
type snapshotSite struct {
	cluster *harness.Cluster
	client  *client.Client
}

func (b *bench) measureSnapshots(ctx context.Context, files int) (err error) {
	s, dir := &snapshotSite{}, filepath.Join(b.dir, snapshotRow)
	cfg := harness.Config{Binary: b.binary, Dir: dir, Masters: 3, Workers: 3, Cache: "1GiB", Hosts: true}
	if s.cluster, err = harness.New(cfg); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	defer func() { err = errors.Join(err, s.cluster.Close(), os.RemoveAll(dir)) }()
	if err := s.cluster.Start(ctx); err != nil {
		return err
	}
	if s.client, err = s.cluster.Client(ctx, nil); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.client.Close()) }()
	if err := s.fill(ctx, files); err != nil {
		return fmt.Errorf("make %d files: %w", files, err)
	}
	const alone, creating, removing = "writers alone", "while it is made", "while it is removed"
	for range b.runs {
		for _, phase := range []struct {
			who string
			do  func(context.Context) error
		}{
			{alone, func(ctx context.Context) error { return wait.For(ctx, aloneFor) }},
			{creating, func(ctx context.Context) error { return s.create(ctx, files) }},
			{removing, func(ctx context.Context) error { return s.client.Snapshots().Remove(ctx, "/snapshot") }},
		} {
			sample, err := s.writeDuring(ctx, phase.do)
			if err != nil {
				return fmt.Errorf("%s: %w", phase.who, err)
			}
			b.results.Add(snapshotRow, phase.who, false, sample)
		}
		if err := wait.For(ctx, 15*time.Second); err != nil { // the leader purges its inodes
			return err
		}
	}
	seconds := func(s score.Sample) float64 { return s.Seconds }
	b.results.AtMost(snapshotRow, fmt.Sprintf("making one of %d files", files), b.results.Find(snapshotRow, creating).Median(seconds), 10, "s")
	b.results.Note(snapshotRow, "removing it", b.results.Find(snapshotRow, removing).Median(seconds), "s")
	b.results.Ratio(snapshotRow, "appends with fsync", creating, alone, 0.5)
	return nil
}

func (s *snapshotSite) fill(ctx context.Context, files int) error {
	if _, err := s.client.AddUFS(ctx, "/", ufs.NativeURI, map[string]string{ufs.OptionCopies: "3"}); err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(callers)
	for i := range files {
		g.Go(func() error {
			w, err := s.client.Create(ctx, workFile(i))
			if err == nil {
				_, err = w.Write(make([]byte, 100))
				err = errors.Join(err, w.Close())
			}
			return err
		})
	}
	return g.Wait()
}

func workFile(i int) string { return fmt.Sprintf("/work/%05d/sample-%08d.jpg", i/dirFiles, i) }

func (s *snapshotSite) create(ctx context.Context, files int) error {
	made, err := s.client.Snapshots().Create(ctx, "/work", "/snapshot", client.SnapshotOptions{})
	if err == nil && made.Files != int64(files) {
		err = fmt.Errorf("it has %d files", made.Files)
	}
	return err
}

// writeDuring counts the appends to files of the tree for as long as meanwhile runs.
func (s *snapshotSite) writeDuring(ctx context.Context, meanwhile func(context.Context) error) (score.Sample, error) {
	return score.Measure(s.cpu, func() (float64, error) {
		var appends atomic.Int64
		var done atomic.Bool
		g, ctx := errgroup.WithContext(ctx)
		for i := range snapshotWriters {
			g.Go(func() error {
				w, err := s.client.OpenWriter(ctx, workFile(i), client.WriteOptions{Keep: true})
				if err != nil {
					return err
				}
				for data := make([]byte, 4<<10); err == nil && !done.Load(); appends.Add(1) {
					if _, err = w.Write(data); err == nil {
						err = w.Sync()
					}
				}
				return errors.Join(err, w.Close())
			})
		}
		g.Go(func() error {
			defer done.Store(true)
			return meanwhile(ctx)
		})
		err := g.Wait()
		return float64(appends.Load()), err
	})
}

func (s *snapshotSite) cpu() (time.Duration, error) { return cpuOf(s.cluster) }

// cpuOf returns the CPU time of the masters and workers that run.
func cpuOf(c *harness.Cluster) (sum time.Duration, _ error) {
	for _, p := range slices.DeleteFunc(slices.Concat(c.Masters(), c.Workers()), func(p *harness.Process) bool { return !p.Running() }) {
		one, err := rig.CPU(p.PID())
		if err != nil {
			return 0, err
		}
		sum += one
	}
	return sum, nil
}

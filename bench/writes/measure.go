package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
)

const (
	bucket = "writes"
	// atOnce is the number of writers and readers of small files, and of the parts that
	// the bare client sends at a time.
	atOnce = 8
	// turnTimeout bounds one turn.
	turnTimeout = 30 * time.Minute
)

// bench is one run of the whole.
type bench struct {
	dir     string
	sets    []rig.Prepared
	mounts  []peer.Peer
	reads   bool
	results results
}

// turn is one writer's work on one data set, with an S3 server of its own.
type turn struct {
	*bench

	set    rig.Prepared
	server *rig.Server
	bare   *rig.Bare
	cpu    func() (time.Duration, error)
}

func (b *bench) run(ctx context.Context, runs int) error {
	for round := range runs {
		fmt.Fprintf(os.Stderr, "run %d of %d\n", round+1, runs)
		for _, set := range b.sets {
			sides := len(b.mounts) + 1
			for i := range sides { // another one begins each time
				side := (i + round) % sides
				err := b.take(ctx, set, side)
				if err != nil && (side == 0 || b.mounts[side-1].Name == ours || ctx.Err() != nil) {
					return err
				} else if err != nil {
					fmt.Printf("FAILED in run %d, of which only the finished phases count: %v\n", round+1, err)
				}
			}
		}
	}
	return nil
}

// take gives a side its turn: 0 is the bare client, and the mounts follow.
func (b *bench) take(ctx context.Context, set rig.Prepared, side int) (err error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	dir, t := filepath.Join(b.dir, "turn"), &turn{bench: b, set: set}
	if t.server, err = rig.StartServer(ctx, filepath.Join(dir, "s3")); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.server.Stop(), os.RemoveAll(dir)) }()
	t.bare = rig.NewBare(t.server.Endpoint, bucket, atOnce)
	if err := t.bare.CreateBucket(ctx); err != nil {
		return err
	}
	if side == 0 {
		return t.yardsticks(ctx)
	}
	return t.mounted(ctx, b.mounts[side-1], peer.Place{
		Endpoint: t.server.Endpoint, Bucket: bucket, Writable: true,
		Dir: filepath.Join(dir, "state"), Point: filepath.Join(dir, "mount"),
	})
}

// yardsticks measures the bare client, and the files that the server made of its objects.
func (t *turn) yardsticks(ctx context.Context) error {
	t.cpu = func() (time.Duration, error) { return rig.SelfCPU(), nil }
	err := t.measure(writing, bareClient, func() (int64, error) {
		if err := t.bare.Upload(ctx, t.set, atOnce); err != nil {
			return 0, err
		}
		return t.bare.Await(ctx, t.set.Dataset)
	})
	if err != nil {
		return err
	}
	t.cpu = func() (time.Duration, error) { return 0, nil }
	return t.read(ctx, localDisk, t.server.BucketDir(bucket))
}

func (t *turn) mounted(ctx context.Context, p peer.Peer, at peer.Place) (err error) {
	if err := p.Setup(ctx, at); err != nil {
		return err
	}
	m, err := p.Start(ctx, at)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Stop()) }()
	t.cpu = m.CPU
	err = t.measure(writing, p.Name, func() (int64, error) {
		if err := t.set.Write(ctx, m.Root(), atOnce, t.set.Name == "big"); err != nil || p.Copies {
			return 0, err
		}
		return t.bare.Await(ctx, t.set.Dataset)
	})
	if err == nil {
		err = t.read(ctx, p.Name, m.Root())
	}
	if err != nil {
		return err
	}
	stored := t.server.BucketDir(bucket)
	if p.Copies {
		stored = m.Root()
	}
	if err := rig.ReadFiles(ctx, rig.Dir(stored), t.set.Dataset, atOnce, true); err != nil {
		return fmt.Errorf("compare what %s wrote: %w", p.Name, err)
	}
	return nil
}

func (t *turn) read(ctx context.Context, who, root string) error {
	if !t.reads {
		return nil
	}
	return t.measure(reading, who, func() (int64, error) { return 0, rig.Epoch(ctx, root, t.set.Dataset, atOnce, 1) })
}

// measure times work with the kernel's caches dropped. work returns how often it listed
// the bucket itself, which is not counted. CPU and requests are counted until the disk
// has everything, so that they include what a file system does behind the writer.
func (t *turn) measure(phase, who string, work func() (lists int64, err error)) error {
	dropErr := rig.DropCaches()
	asked, askedErr := t.server.Operations()
	used, cpuErr := t.cpu()
	if err := errors.Join(dropErr, askedErr, cpuErr); err != nil {
		return err
	}
	start := time.Now()
	lists, err := work()
	if err != nil {
		return fmt.Errorf("%s, %s %s: %w", who, phase, t.set.Name, err)
	}
	s := sample{Seconds: time.Since(start).Seconds()}
	unix.Sync()
	now, cpuErr := t.cpu()
	s.CPU = (now - used).Seconds()
	s.Requests, askedErr = t.server.Operations()
	if err := errors.Join(askedErr, cpuErr); err != nil {
		return err
	}
	asked["ListObjectsV2"] += lists
	for kind, n := range asked {
		s.Requests[kind] -= n
	}
	maps.DeleteFunc(s.Requests, func(_ string, n int64) bool { return n <= 0 })
	fmt.Fprintf(os.Stderr, "  %s %s, %s: %.2f s\n", phase, t.set.Name, who, s.Seconds)
	t.results.add(phase, who, t.set.Dataset, s)
	return nil
}

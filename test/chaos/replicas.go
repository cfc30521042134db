package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"millrace/client"
	"millrace/test/harness"
	"millrace/test/trial"
)

const (
	// segmentHeader is the start of a replica's file, which has no checksum.
	segmentHeader = 16
	// markSize is the length of the start of a file, by which it is found in a replica.
	markSize = 32
)

// flipReplica writes a native file, and flips a bit of one replica that has it: at its start, or in
// what other writers have put before it. The file must stay readable, and after an fsck
// the replica must be replaced.
func (w *world) flipReplica(ctx context.Context, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, 2*settle)
	defer cancel()
	began := time.Now()
	o, data := w.writeNew(ctx, "flipped", markSize+rng.Int64N(32<<rng.IntN(19)))
	if o == nil {
		return nil
	}
	p, name, end, err := w.findReplica(rng, data[:markSize], began.Add(-time.Second))
	if err != nil {
		return fmt.Errorf("%s: %w", o.path, err)
	}
	flipped, err := flipBit(name, segmentHeader+rng.Int64N(end-segmentHeader), 1<<rng.IntN(8))
	if err != nil || flipped == nil {
		return err
	}
	w.log.HappenTo(p.Name, "a bit of a replica flips")
	_, _ = w.admin.Free(ctx, o.path) // a worker that is cut off makes it fail
	if err := w.readWhole(ctx, o); err != nil {
		return err
	}
	if err := w.replaced(ctx, o.path, flipped); err != nil {
		return fmt.Errorf("byte %d of %s, which has %s: %w", flipped.off, name, o.path, err)
	}
	_ = w.admin.Remove(ctx, o.path, client.RemoveOptions{}) // it only frees the disks
	return w.repaired(ctx)
}

// findReplica returns one of the replicas that were changed since some time and have the mark, and where that ends.
func (w *world) findReplica(rng *rand.Rand, mark []byte, since time.Time) (_ *harness.Process, name string, end int64, _ error) {
	for _, i := range rng.Perm(workers) {
		p := w.cluster.Workers()[i]
		names, _ := filepath.Glob(filepath.Join(p.DataDir(), "segments", "*", "*.seg")) // the pattern is valid
		for _, name := range names {
			if info, err := os.Stat(name); err != nil || info.ModTime().Before(since) {
				continue
			}
			data, err := os.ReadFile(name)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, "", 0, err
			}
			if at := bytes.Index(data, mark); at >= 0 {
				return p, name, int64(at + len(mark)), nil
			}
		}
	}
	return nil, "", 0, errors.New("it was confirmed, and no worker's disk has its bytes")
}

// replaced runs fsck on a file until the replica with the flipped bit is gone.
func (w *world) replaced(ctx context.Context, path string, flipped *flippedBit) error {
	for flipped.isThere() {
		// A change of the leader ends it early.
		sum, err := w.admin.Fsck(ctx, client.FsckOptions{Path: path}, func(client.FsckFinding) error { return nil })
		if sum.Found[client.FsckDamaged]+sum.Found[client.FsckInconsistent] > 0 {
			return fmt.Errorf("after one flipped bit, fsck finds %v", sum.Found)
		}
		if !trial.Sleep(ctx, time.Second) {
			return errors.Join(fmt.Errorf("the replica is not replaced; fsck finds %v", sum.Found), err)
		}
	}
	return nil
}

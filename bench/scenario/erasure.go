package scenario

import (
	"context"
	"errors"
	"fmt"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/block"
	"millrace/client"
)

// The phases of Erasure.
const fromReplicas, fromSix, fromFour, shardSize = "replicas", "six shards", "four shards", "size of the shards"

// Erasure reads files that no cache has from six workers: from three replicas, from six shards, and
// from four while two of the workers are stopped.
func Erasure(size int64) work.Row {
	const files = 32 // so many that each worker caches some, whether or not it has their bytes on its disk
	return work.Row{
		Name: "erasure", Fixed: true, Once: true, DropCaches: true,
		Systems: only("six-hosts", system.Layout{Workers: block.Shards, Unbound: true}),
		Work: func(ctx context.Context, t *work.Turn) error {
			return (&erasure{Turn: t, set: rig.Big(files, size/files)}).run(ctx)
		},
		Targets: []score.Target{
			score.Rate().In(fromSix).BesidePhase(fromReplicas).AtLeast(1),
			score.Rate().In(fromFour).BesidePhase(fromReplicas).AtLeast(0.4),
			score.Highest().In(shardSize).AtMost(1.6),
		},
	}
}

// erasure has the same files twice: in /replicas and in /shards.
type erasure struct {
	*work.Turn

	set    rig.Dataset
	client *client.Client
}

func (e *erasure) run(ctx context.Context) (err error) {
	if e.client, err = e.Client(ctx, nil); err != nil {
		return err
	}
	if err := errors.Join(bindNative(ctx, e.client, "/replicas", e.set.Objects...), bindNative(ctx, e.client, "/shards", e.set.Objects...)); err != nil {
		return err
	}
	err = e.encode(ctx)
	for run := 0; run < e.Runs() && err == nil; run++ {
		err = e.readAll(ctx)
	}
	return err
}

func (e *erasure) encode(ctx context.Context) error {
	err := e.Phase("encode").Time(ctx, func() (work.Amount, error) {
		done, err := e.client.Encode(ctx, "/shards", nil)
		return work.Bytes(done.EncodedBytes), err
	})
	if err != nil {
		return err
	}
	return awaitNative(ctx, e.client, "/shards", func(u client.NativeUFS) bool {
		if u.EncodedBytes == e.set.Bytes() {
			e.Note(shardSize, float64(u.StoredBytes)/float64(u.LiveBytes), "x the data")
		}
		return u.EncodedBytes == e.set.Bytes()
	})
}

// readAll does each phase once. The workers stop in good order, so that the replicas are not repaired meanwhile.
func (e *erasure) readAll(ctx context.Context) error {
	// A replica whose worker has just come back may be replaced.
	stable := func(u client.NativeUFS) bool {
		return u.FailureDomains == block.Shards && u.DegradedBytes == 0 && u.StoredBytes <= 31*u.LiveBytes/10
	}
	if err := errors.Join(awaitNative(ctx, e.client, "/replicas", stable), awaitNative(ctx, e.client, "/shards", stable)); err != nil {
		return err
	}
	if err := errors.Join(e.read(ctx, fromReplicas, "/replicas"), e.read(ctx, fromSix, "/shards")); err != nil {
		return err
	}
	gone := e.Cluster.Workers()[block.DataShards:]
	if err := errors.Join(gone[0].Terminate(stopTimeout), gone[1].Terminate(stopTimeout)); err != nil {
		return err
	}
	if err := awaitNative(ctx, e.client, "/shards", func(u client.NativeUFS) bool { return u.FailureDomains == block.DataShards }); err != nil {
		return err
	}
	return errors.Join(e.read(ctx, fromFour, "/shards"), gone[0].Launch(ctx), gone[1].Launch(ctx))
}

// read measures a read that misses the workers' caches. An earlier one verifies the bytes.
func (e *erasure) read(ctx context.Context, phase, at string) error {
	free := func() error {
		if _, err := e.client.Free(ctx, at); phase != fromFour { // else it fails for the two, after the others have done it
			return err
		}
		return nil
	}
	read := func(check bool) error { return rig.ReadFiles(ctx, system.BySDK(e.client, at), e.set, 1, check) }
	if err := errors.Join(read(true), free()); err != nil {
		return fmt.Errorf("%s: %w", phase, err)
	}
	return errors.Join(e.Phase(phase).Measure(ctx, work.Bytes(e.set.Bytes()), func() error { return read(false) }), free())
}

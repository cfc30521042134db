package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/internal/session"
	"millrace/test/trial"
)

const (
	// encodeAfter is short, so that the other writers' files are encoded too.
	encodeAfter = "20s"
	coldFiles   = 6
	// encodeWait bounds the wait for one file. It is encoded later then.
	encodeWait = 20 * time.Second
)

// writeNew writes a native file. It is nil if that has failed.
func (w *world) writeNew(ctx context.Context, name string, size int64) (_ *object, data []byte) {
	o := &object{path: fmt.Sprint(native, "/", name, "-", time.Now().UnixNano()), size: size}
	o.content, data = rig.NewContent(o.path, o.size), make([]byte, o.size)
	o.content.ReadAt(data, 0)
	if err := (bySDK{w.admin}).write(ctx, o.path, data, 0, false); err != nil {
		w.log.Say("%s is not written: %v", o.path, err)
		return nil, nil
	}
	return o, data
}

// encode reports whether a file is encoded in time. That needs six workers that are well.
func (w *world) encode(ctx context.Context, o *object) bool {
	ctx, cancel := context.WithTimeout(ctx, encodeWait)
	defer cancel()
	done, err := w.admin.Encode(ctx, o.path, nil)
	return err == nil && done.EncodedBytes == o.size
}

// keepEncoding writes files, has them encoded, and reads the last ones from their shards, until ctx ends.
func (w *world) keepEncoding(ctx context.Context, rng *rand.Rand) error {
	whole := context.WithoutCancel(ctx) // what is begun is checked
	for trial.Sleep(ctx, trial.Between(rng, 200*time.Millisecond, 2*time.Second)) {
		if o, _ := w.writeNew(whole, "cold", 1+rng.Int64N(8<<20)); o != nil {
			if w.cold = append(w.cold, o); w.encode(ctx, o) {
				w.log.Count("a native file is encoded on request")
			}
		}
		if len(w.cold) > coldFiles {
			_ = w.admin.Remove(whole, w.cold[0].path, client.RemoveOptions{}) // it only frees the disks
			w.cold = w.cold[1:]
		}
		if err := w.readCold(whole); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) readCold(ctx context.Context) error {
	for _, o := range w.cold {
		_, _ = w.admin.Free(ctx, o.path) // a worker that is cut off makes it fail
		if err := w.readWhole(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// checkShards encodes everything when all is well again, and reads the cold files without two workers.
func (w *world) checkShards(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*settle)
	defer cancel()
	done, err := w.admin.Encode(ctx, native, nil)
	// Files that were removed while open are freed up to a lease later. Shards that lose them
	// during the call may be compacted into replicas, which it has not asked for.
	for until := time.Now().Add(2 * session.Lease); err == nil && done.OtherBytes > 0 && time.Now().Before(until); {
		w.log.Say("%d bytes have left their shards during the encode", done.OtherBytes)
		done, err = w.admin.Encode(ctx, native, nil)
	}
	if err != nil || done.EncodedBytes == 0 || done.UnreadableBytes+done.OtherBytes > 0 {
		return errors.Join(err, fmt.Errorf("encoding everything gives %+v", done))
	}
	gone := w.cluster.Workers()[:2]
	for _, p := range gone {
		p.Kill()
	}
	if err := errors.Join(w.readCold(ctx), w.begin(ctx, gone[0]), w.begin(ctx, gone[1])); err != nil {
		return err
	}
	w.log.Say("%d MiB are encoded, and %d files were read without two workers", done.EncodedBytes>>20, len(w.cold))
	return w.repaired(ctx)
}

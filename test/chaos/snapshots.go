package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/client/transfer"
	"millrace/test/trial"
)

const (
	ringDir       = native + "/ring"
	ringFiles     = 8
	keptSnapshots = 3
)

// ring is a directory whose files a writer replaces in turn. Write n goes to the file n%ringFiles, and
// begins with n. So at any instant the files have consecutive numbers.
type ring struct {
	w         *world
	confirmed atomic.Int64 // the last write
}

func ringData(n int64) []byte {
	data := make([]byte, 100<<(n%11))
	rig.NewContent(fmt.Sprint("ring", n), int64(len(data))).ReadAt(data, 0)
	copy(data, fmt.Sprint(n, " "))
	return data
}

// advance makes the next write. One that has failed may yet be committed, so it is conditional on
// the version that it replaces.
func (r *ring) advance(ctx context.Context) error {
	n := r.confirmed.Load() + 1
	path, o := fmt.Sprint(ringDir, "/", n%ringFiles), client.WriteOptions{}
	if e, err := r.w.admin.Stat(ctx, path, client.StatOptions{}); err == nil {
		o.IfVersion = e.Tag
	} else if o.Exclusive = errors.Is(err, client.ErrNotFound); !o.Exclusive {
		return err
	}
	f, err := r.w.admin.OpenWriter(ctx, path, o)
	if err != nil {
		return err
	}
	_, err = f.Write(ringData(n))
	if err = errors.Join(err, f.Close()); err == nil {
		r.confirmed.Store(n)
	}
	return err
}

// last checks a copy of the ring, and returns its last write.
func (r *ring) last(ctx context.Context, dir string) (int64, error) {
	var numbers []int64
	for i := range ringFiles {
		data, err := r.w.readNative(ctx, fmt.Sprint(dir, "/", i))
		if err != nil {
			return 0, err
		}
		text, _, _ := strings.Cut(string(data[:min(len(data), 20)]), " ")
		n, _ := strconv.ParseInt(text, 10, 64)
		if numbers = append(numbers, n); !same(data, ringData(max(n, 0))) {
			return 0, fmt.Errorf("%w: %s/%d has %s", errWrong, dir, i, describe(data))
		}
	}
	if slices.Max(numbers)-slices.Min(numbers) != ringFiles-1 {
		return 0, fmt.Errorf("%w: %s has the writes %v, which are not of one instant", errWrong, dir, numbers)
	}
	return slices.Max(numbers), nil
}

// takeSnapshots keeps writing a ring, and makes, checks and removes its snapshots and clones, until ctx ends.
func (w *world) takeSnapshots(ctx context.Context, rng *rand.Rand) error {
	r, whole := &ring{w: w}, context.WithoutCancel(ctx) // what is begun is checked
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		for trial.Sleep(ctx, 50*time.Millisecond) {
			_ = r.advance(whole) // it is repeated
		}
		return nil
	})
	g.Go(func() error {
		var kept []keptSnapshot
		for trial.Sleep(ctx, trial.Between(rng, time.Second, 10*time.Second)) {
			if r.confirmed.Load() < ringFiles {
				continue
			}
			s, err := r.take(whole, fmt.Sprint(native, "/snapshots/", rng.Uint64()), rng.IntN(4) == 0)
			if err != nil {
				return err
			} else if s.path != "" {
				kept = append(kept, s)
			}
			if len(kept) > keptSnapshots {
				if err := r.drop(whole, kept[0]); err != nil {
					return err
				}
				kept = kept[1:]
			}
		}
		return nil
	})
	return g.Wait()
}

type keptSnapshot struct {
	path  string
	clone bool
	last  int64
}

// take returns no path for a snapshot that was not confirmed.
func (r *ring) take(ctx context.Context, path string, clone bool) (keptSnapshot, error) {
	least := r.confirmed.Load()
	made, err := r.w.admin.Snapshots().Create(ctx, ringDir, path, client.SnapshotOptions{Clone: clone})
	most := r.confirmed.Load() + 1
	if err != nil {
		r.w.log.Say("snapshot: %v", err)
		if _, err := r.w.admin.Stat(ctx, path, client.StatOptions{}); err == nil && made.State == client.SnapshotFailed {
			return keptSnapshot{}, fmt.Errorf("%s has failed, and is there", path)
		}
		return keptSnapshot{}, nil
	}
	r.w.log.Count("a snapshot or clone is made")
	last, err := r.last(ctx, path)
	if err == nil && (last < least || last > most) {
		err = fmt.Errorf("%w: %s has write %d, and was made between %d and %d", errWrong, path, last, least, most)
	}
	return keptSnapshot{path, clone, last}, err
}

// drop reads a snapshot again, from segments if the caches can be emptied, and removes it.
func (r *ring) drop(ctx context.Context, s keptSnapshot) error {
	_, _ = r.w.admin.Free(ctx, s.path) // a worker that is away makes it fail
	last, err := r.last(ctx, s.path)
	if err == nil && last != s.last {
		err = fmt.Errorf("%w: %s had write %d, and has %d now", errWrong, s.path, s.last, last)
	}
	if s.clone { // a failure only leaves it on the disks
		_, _ = transfer.Remove(ctx, r.w.admin, []string{s.path}, transfer.RemoveOptions{Recursive: true})
	} else {
		_ = r.w.admin.Snapshots().Remove(ctx, s.path)
	}
	return err
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/client"
	"millrace/test/disk"
)

const (
	// manyFiles is a directory of smallFiles tiny objects, which only freeSlowly reads.
	manyFiles  = "/many"
	smallFiles = 40 * workers
	// slowFree is how long one worker needs to drop its share of them: more than master.worker_timeout.
	slowFree = 15 * time.Second
)

func smallFile(i int) string { return fmt.Sprint(manyFiles, "/", i) }

func (w *world) putSmallFiles(ctx context.Context) error {
	for i := range smallFiles {
		if _, err := w.s3.PutObject(ctx, bucket, "plain"+smallFile(i), bytes.NewReader([]byte(smallFile(i)))); err != nil {
			return err
		}
	}
	return nil
}

// freeSlowly has the small files cached, and frees them while one worker's disk is slow to delete.
// That must succeed and leave nothing.
func (w *world) freeSlowly(ctx context.Context, _ *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, settle+slowFree)
	defer cancel()
	fullest, err := w.cacheSmallFiles(ctx)
	if err != nil {
		return err
	}
	st, err := w.admin.Status(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(st.Workers, func(s client.WorkerStatus) bool { return s.ID == fullest.Worker })
	if i < 0 {
		return errors.New("the status lacks worker " + fullest.Worker)
	}
	p, err := w.workerAt(st.Workers[i].Address)
	if err != nil {
		return err
	}
	w.log.HappenTo(p.Name, "a worker's disk is slow during a free")
	heal, err := disk.SlowDeletes(ctx, p.PID(), min(slowFree/time.Duration(fullest.Files), time.Second))
	if err != nil {
		return err
	}
	began := time.Now()
	freed, err := w.admin.Free(ctx, manyFiles)
	if err := errors.Join(err, heal()); err != nil {
		return fmt.Errorf("free with a slow disk: %w", err)
	}
	w.log.Say("%d files were freed in %v", freed.Files, time.Since(began).Round(time.Millisecond))
	left, err := w.admin.CachedAt(ctx, manyFiles)
	if err == nil && (left.Partial || len(left.Workers) > 0) {
		err = fmt.Errorf("after a free of %s, this is cached: %+v", manyFiles, left)
	}
	return err
}

// cacheSmallFiles reads them, and returns the worker that then has the most.
func (w *world) cacheSmallFiles(ctx context.Context) (client.WorkerShare, error) {
	for i := range smallFiles {
		f, err := w.admin.Open(ctx, smallFile(i))
		if err != nil {
			return client.WorkerShare{}, err
		}
		got, err := io.ReadAll(io.NewSectionReader(f, 0, f.Entry().Size))
		if err = errors.Join(err, f.Close()); err != nil || string(got) != smallFile(i) {
			return client.WorkerShare{}, errors.Join(err, fmt.Errorf("%s reads as %q", smallFile(i), got))
		}
	}
	cached, err := w.admin.CachedAt(ctx, manyFiles)
	if err != nil || len(cached.Workers) == 0 {
		return client.WorkerShare{}, errors.Join(err, errors.New("no worker has cached anything of "+manyFiles))
	}
	return slices.MaxFunc(cached.Workers, func(a, b client.WorkerShare) int { return cmp.Compare(a.Files, b.Files) }), nil
}

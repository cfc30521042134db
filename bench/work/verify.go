package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"millrace/bench/rig"
	"millrace/bench/system"
)

// Compare checks every byte of a set's files.
func Compare(d rig.Dataset) Workload { return compareAs(d, "") }

// compareAs is Compare for files whose names have got a suffix.
func compareAs(d rig.Dataset, suffix string) Workload {
	return verify(d, func(ctx context.Context, root string) error { return compare(ctx, root, d, suffix) })
}

func compare(ctx context.Context, root string, d rig.Dataset, suffix string) error {
	open := func(ctx context.Context, key string) (rig.File, error) { return rig.Dir(root)(ctx, key+suffix) }
	return rig.ReadFiles(ctx, open, d, Threads, true)
}

// CompareBucket checks every byte of a set's objects.
func CompareBucket(ctx context.Context, b *system.Bucket, d rig.Dataset) error {
	dir, err := b.Files(ctx, d)
	if err != nil {
		return err
	}
	return compare(ctx, dir, d, "")
}

// countFiles checks the number of files in a set's directory.
func countFiles(d rig.Dataset, want int) Workload {
	return verify(d, func(ctx context.Context, root string) error {
		got, err := statTree(ctx, filepath.Join(root, d.Name))
		if errors.Is(err, fs.ErrNotExist) { // in a bucket, a directory ends with its last object
			err = nil
		}
		return cmp.Or(err, wantFiles(got, want))
	})
}

func wantFiles(got, want int) error {
	if got != want {
		return fmt.Errorf("%d files, want %d", got, want)
	}
	return nil
}

// verify checks the system's files. With write-back it also flushes, and checks the bucket's.
func verify(d rig.Dataset, check func(ctx context.Context, root string) error) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Bare != nil {
			return nil
		}
		if err := check(ctx, t.Roots[0]); err != nil || t.Flush == nil {
			return err
		}
		if err := t.Flush(ctx); err != nil {
			return err
		}
		dir, err := t.Site.Bucket.Files(ctx, d)
		if err != nil {
			return err
		}
		return check(ctx, dir)
	}
}

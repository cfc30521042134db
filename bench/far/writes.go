package main

import (
	"context"
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
)

// upload is the bare client's counterpart of write.
func upload(ctx context.Context, t *turn) (func() error, error) {
	return func() error { return compareBucket(ctx, t) }, t.bare.Upload(ctx, rig.Prepare(t.set), connections)
}

// write is timed until the bucket has the object. A file system with a layout of its own
// makes no such object: its clock stops at the close.
func write(ctx context.Context, t *turn) (func() error, error) {
	if err := rig.Prepare(t.set).Write(ctx, t.root, 1, true); err != nil || t.mounted.Copies {
		return func() error { return t.compare(ctx, t.root) }, err
	}
	_, err := t.site.near.Await(ctx, t.set)
	return func() error { return compareBucket(ctx, t) }, err
}

func compareBucket(ctx context.Context, t *turn) error {
	dir := filepath.Join(t.site.dir, "stored")
	if err := t.site.near.Download(ctx, t.set, dir, threads); err != nil {
		return err
	}
	return t.compare(ctx, dir)
}

func rename(ctx context.Context, t *turn) (func() error, error) {
	const suffix = ".new"
	verify := func() error {
		renamed := func(ctx context.Context, key string) (rig.File, error) { return rig.Dir(t.root)(ctx, key+suffix) }
		n, err := rig.StatTree(ctx, t.root)
		return errors.Join(err, wantFiles(n, len(t.set.Objects)), rig.ReadFiles(ctx, renamed, t.set, threads, true))
	}
	// os.Rename would look the new name up once more.
	return verify, rig.EachFile(ctx, t.root, t.set, func(path string) error { return unix.Rename(path, path+suffix) })
}

func unlink(ctx context.Context, t *turn) (func() error, error) {
	verify := func() error {
		n, err := rig.StatTree(ctx, t.root)
		return errors.Join(err, wantFiles(n, 0))
	}
	return verify, rig.EachFile(ctx, t.root, t.set, unix.Unlink)
}

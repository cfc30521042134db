package main

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
)

// download is the bare client's counterpart of all rows that read contents.
func download(ctx context.Context, t *turn) (func() error, error) {
	return func() error { return t.compare(ctx, t.root) }, t.bare.Download(ctx, t.set, t.root, connections)
}

// readFiles reads every file whole, in a random order, with that many readers at once.
func readFiles(readers int) work {
	return func(ctx context.Context, t *turn) (func() error, error) {
		order := rand.New(rand.NewPCG(t.seed, 0)).Perm(len(t.set.Objects))
		got := make([]extent, len(order))
		var next atomic.Int64
		g, ctx := errgroup.WithContext(ctx)
		for range readers {
			g.Go(func() (err error) {
				buf := make([]byte, readSize)
				for i := next.Add(1) - 1; i < int64(len(order)) && err == nil; i = next.Add(1) - 1 {
					o := t.set.Objects[order[i]]
					got[i], err = readFile(ctx, t.path(o), o, buf)
				}
				return err
			})
		}
		return func() error { return verifyExtents(got) }, g.Wait()
	}
}

func readFile(ctx context.Context, path string, o rig.Object, buf []byte) (extent, error) {
	if ctx.Err() != nil {
		return extent{}, context.Cause(ctx)
	}
	// os.Open would ask a FUSE mount whether the file can be polled.
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return extent{}, &os.PathError{Op: "open", Path: path, Err: err}
	}
	f := os.NewFile(uintptr(fd), path)
	defer f.Close()
	defer context.AfterFunc(ctx, func() { _ = f.Close() })()
	return readExtent(o, f, buf)
}

// tarFiles runs tar into a pipe: to /dev/null, GNU tar would not read the files.
func tarFiles(ctx context.Context, t *turn) (func() error, error) {
	cmd := exec.CommandContext(ctx, "tar", "-c", "-f", "-", "-C", t.root, t.set.Name)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	got, err := readArchive(out)
	_, _ = io.Copy(io.Discard, out) // lets tar finish
	return func() error {
		return errors.Join(wantFiles(len(got), len(t.set.Objects)), verifyExtents(got))
	}, errors.Join(err, cmd.Wait())
}

func readArchive(r io.Reader) (got []extent, err error) {
	archive, buf := tar.NewReader(r), make([]byte, readSize)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return got, nil
		} else if err != nil {
			return nil, err
		}
		if h.Typeflag == tar.TypeReg {
			e, err := readExtent(rig.Object{Key: h.Name, Size: smallSize}, archive, buf)
			if err != nil {
				return nil, err
			}
			got = append(got, e)
		}
	}
}

// load runs the file system's own command that fills its cache.
func load(ctx context.Context, t *turn) (func() error, error) {
	_, err := t.mounted.WarmUp(ctx, t.set.Name)
	return func() error { return t.compare(ctx, t.root) }, err
}

func find(ctx context.Context, t *turn) (func() error, error) {
	cmd := exec.CommandContext(ctx, "find", filepath.Join(t.root, t.set.Name), "-type", "f")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	return func() error { return wantFiles(bytes.Count(out, []byte("\n")), len(t.set.Objects)) }, err
}

// walk is the bare client's find: one LIST after the other.
func walk(ctx context.Context, t *turn) (func() error, error) {
	n, err := t.bare.Walk(ctx, t.set.Name+"/")
	return func() error { return wantFiles(n, len(t.set.Objects)) }, err
}

func wantFiles(got, want int) error {
	if got != want {
		return fmt.Errorf("%d files, want %d", got, want)
	}
	return nil
}

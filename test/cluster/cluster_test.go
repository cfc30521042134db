package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"

	"millrace/bench/rig"
	"millrace/client"
)

func content(name string, size int64) []byte {
	b := make([]byte, size)
	rig.NewContent(name, size).ReadAt(b, 0)
	return b
}

// readWhole reads a file of the source through a client and checks every byte.
func readWhole(ctx context.Context, cl *client.Client, name string, size int64) error {
	f, err := cl.Open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()
	return checkWhole(f, name, size)
}

// checkWhole reads an open file and checks every byte.
func checkWhole(f *client.File, name string, size int64) error {
	if err := yields(fromStart(f), content(path.Base(name), size)); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func fromStart(f io.ReaderAt) io.Reader { return io.NewSectionReader(f, 0, 1<<40) }

// yields reads to the end, in pieces that begin amid pages, and compares every byte.
func yields(r io.Reader, want []byte) error {
	piece := make([]byte, min(len(want)/2+1, 1<<20-1))
	for at := 0; ; {
		n, err := r.Read(piece)
		if !bytes.HasPrefix(want[at:], piece[:n]) {
			return fmt.Errorf("the %d bytes at %d are %.20q, want %.20q of %d bytes", n, at, piece[:n], want[at:], len(want))
		}
		if at += n; errors.Is(err, io.EOF) && at == len(want) {
			return nil
		} else if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", at, len(want), err)
		}
	}
}

// pathHas compares a file of the namespace, and fileHas one of a mount.
func pathHas(ctx context.Context, cl *client.Client, path string, want []byte) error {
	f, err := cl.Open(ctx, path)
	if err != nil {
		return err
	}
	return errors.Join(yields(fromStart(f), want), f.Close())
}

func fileHas(path string, want []byte) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(yields(f, want), f.Close())
}

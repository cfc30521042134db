// Command writes measures writing through a mount: one large file, many small ones, and
// the first read of each afterwards. Beside Millrace it runs a bare S3 client, the local
// disk, and the file systems of package peer that are on PATH. They take turns, each time
// with an empty bucket and an empty cache, and the medians are held against the targets.
//
// The clock of a write stops when a plain client finds all objects at their full size.
// Their bytes are compared afterwards. A file system with a layout of its own has no such
// objects: its clock stops at the last close. Requests are counted from the S3 server's
// log, which costs everybody the same.
//
// It needs root (to mount, and to drop the kernel's caches) and /dev/fuse, and leaves
// nothing behind but a JSON file.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/internal/size"
)

func main() { os.Exit(rig.Main("bench-writes", run)) }

func run(ctx context.Context, args []string) (err error) {
	flags := flag.NewFlagSet("bench-writes", flag.ContinueOnError)
	binary := flags.String("millrace", "bin/millrace", "the binary to measure")
	runs := flags.Int("runs", 3, "interleaved runs")
	big := 4 * size.GiB
	flags.TextVar(&big, "big", big, "size of the large file")
	small := flags.Int("small", 10000, "number of 100 KiB files")
	only := flags.String("only", "", "big or small: measure that work alone")
	reads := flags.Bool("reads", true, "measure the first read after writing")
	peers := flags.Bool("peers", true, "measure the other file systems that are on PATH")
	dir := flags.String("dir", os.TempDir(), "directory on the disk to measure; it takes three times the data")
	out := flags.String("json", "bench/out/writes.json", "where the JSON goes; empty for nowhere")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch {
	case !slices.Contains([]string{"", "big", "small"}, *only):
		return fmt.Errorf("-only %q: want big or small", *only)
	case *runs < 1 || *small < 1 || big < 1:
		return errors.New("-runs, -small and -big must be positive")
	case os.Geteuid() != 0:
		return errors.New("it needs root, to mount and to drop the kernel's caches")
	}
	b := &bench{reads: *reads}
	var largest int64
	for _, d := range []rig.Dataset{rig.Big(1, int64(big)), rig.Small(*small, 100<<10)} {
		if *only == "" || *only == d.Name {
			b.sets, largest = append(b.sets, rig.Prepare(d)), max(largest, d.Bytes())
		}
	}
	b.mounts = []peer.Peer{millrace(*binary, largest)}
	if *peers {
		found, missing := peer.Found()
		for _, name := range missing {
			fmt.Fprintf(os.Stderr, "%s is not on PATH: left out\n", name)
		}
		b.mounts = append(b.mounts, found...)
	}
	if *dir, err = filepath.Abs(*dir); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(*dir, "millrace-writes-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if err := b.run(ctx, *runs); err != nil {
		return err
	}
	b.results.print(os.Stdout)
	return b.results.save(*out)
}

// millrace is `millrace up` with a cache on the disk whose share for drafts, a tenth,
// has room for a file of that many bytes.
func millrace(binary string, bytes int64) peer.Peer {
	return peer.Peer{Name: ours, Program: binary, Ready: "ready ", Unmounts: true, Mount: func(p peer.Place) []string {
		return []string{
			"up", "s3://" + p.Bucket, p.Point, "--ufs-opt", "write=through", "--ufs-opt", "endpoint=" + p.Endpoint.URL,
			"--data-dir", filepath.Join(p.Dir, "data"), "--memory", "0", "--random-ports", "--log-level", "warn",
			"--cache", fmt.Sprintf("%s:%d", filepath.Join(p.Dir, "cache"), 11*bytes+1<<30),
		}
	}}
}

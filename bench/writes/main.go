// Command writes measures writing through a mount, with write=through and then with write=back.
// Package back describes the second part.
//
// With write=through it writes one large file and many small ones, and measures the first
// read of each afterwards. Beside Millrace it runs a bare S3 client, the local disk, and the
// file systems of package peer that are on PATH. They take turns, each time with an empty
// bucket and an empty cache, and the medians are held against the targets.
//
// The clock of a write stops when a plain client finds all objects at their full size.
// Their bytes are compared afterwards. A file system with a layout of its own has no such
// objects: its clock stops at the last close. Requests are counted from the S3 server's
// log, which costs everybody the same.
//
// It needs root (to mount, and to drop the kernel's caches) and /dev/fuse, and leaves
// nothing behind but a JSON file for each part.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/bench/writes/back"
	"millrace/internal/size"
)

func main() { os.Exit(rig.Main("bench-writes", run)) }

// options are the flags.
type options struct {
	back.Config

	big           size.Bytes
	small         int
	reads         bool
	out, backOut  string
	through, back bool
}

func parse(args []string) (o options, _ error) {
	flags := flag.NewFlagSet("bench-writes", flag.ContinueOnError)
	write := flags.String("write", "", "through or back: measure that alone")
	only := flags.String("only", "", "`ROWS` to measure, separated by commas: big, small; with write=back also "+strings.Join(back.Rows()[2:], ", "))
	flags.StringVar(&o.Binary, "millrace", "bin/millrace", "the binary to measure")
	flags.IntVar(&o.Runs, "runs", 3, "interleaved runs")
	flags.BoolVar(&o.Peers, "peers", true, "measure the other file systems that are on PATH")
	flags.StringVar(&o.Dir, "dir", os.TempDir(), "directory on the disk to measure; it takes three times the data")
	flags.TextVar(&o.big, "big", 4*size.GiB, "write=through: size of the large file")
	flags.IntVar(&o.small, "small", 10000, "write=through: number of 100 KiB files")
	flags.BoolVar(&o.reads, "reads", true, "write=through: measure the first read after writing")
	flags.StringVar(&o.out, "json", "bench/out/writes.json", "write=through: where the JSON goes; empty for nowhere")
	flags.Float64Var(&o.Scale, "scale", 1, "write=back: factor for the sizes and counts of all rows but pending")
	flags.IntVar(&o.Pending, "pending", 1_000_000, "write=back: number of files in the row pending")
	flags.StringVar(&o.backOut, "back-json", "bench/out/writeback.json", "write=back: where the JSON goes; empty for nowhere")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if o.Rows = back.Rows(); *only != "" {
		o.Rows = strings.Split(*only, ",")
	}
	o.through, o.back = *write == "" || *write == "through", *write == "" || *write == "back"
	switch {
	case !o.through && !o.back:
		return o, fmt.Errorf("-write %q: want through or back", *write)
	case slices.ContainsFunc(o.Rows, func(name string) bool { return !slices.Contains(back.Rows(), name) }):
		return o, fmt.Errorf("-only %q: want some of %s", *only, strings.Join(back.Rows(), ", "))
	case o.Runs < 1 || o.small < 1 || o.big < 1 || o.Scale <= 0 || o.Pending < 1:
		return o, errors.New("-runs, -small, -big, -scale and -pending must be positive")
	}
	return o, nil
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("it needs root, to mount and to drop the kernel's caches")
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	if o.Dir, err = os.MkdirTemp(o.Dir, "millrace-writes-"); err != nil {
		return err
	}
	if o.through {
		err = measureThrough(ctx, o)
	}
	if o.back && err == nil {
		results, failure := back.Measure(ctx, o.Config) // what was measured before a failure is reported too
		fmt.Println("\nwrite=back, with a distant bucket. Medians; CPU is that of the mount's processes, without Redis and the S3 server.")
		err = errors.Join(failure, results.Print(os.Stdout), results.Save(o.backOut))
	}
	return errors.Join(err, os.RemoveAll(o.Dir))
}

func measureThrough(ctx context.Context, o options) error {
	b := &bench{dir: o.Dir, reads: o.reads}
	var largest int64
	for _, d := range []rig.Dataset{rig.Big(1, int64(o.big)), rig.Small(o.small, 100<<10)} {
		if slices.Contains(o.Rows, d.Name) {
			b.sets, largest = append(b.sets, rig.Prepare(d)), max(largest, d.Bytes())
		}
	}
	if len(b.sets) == 0 {
		return nil
	}
	b.mounts = []peer.Peer{millrace(o.Binary, largest)}
	if o.Peers {
		found, missing := peer.Found()
		for _, name := range missing {
			fmt.Fprintf(os.Stderr, "%s is not on PATH: left out\n", name)
		}
		b.mounts = append(b.mounts, found...)
	}
	if err := b.run(ctx, o.Runs); err != nil {
		return err
	}
	b.results.print(os.Stdout)
	return b.results.save(o.out)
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

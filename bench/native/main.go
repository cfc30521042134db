// Command native measures native under-stores against their targets. Four sides take turns at
// each row, each time on a new, empty file system: a mount with one copy and one master, one
// with three copies and three masters on the same disk, the local disk, and JuiceFS with Redis
// (if juicefs and redis-server are on PATH). What they wrote is verified after the clock has
// stopped.
//
// The row "repair" kills one of four workers for good, which has a copy of 1 GiB, while the
// SDK appends through each of the others. It measures the time until the leader counts three
// copies again, and the longest append with its fsync.
//
// The row "snapshot" makes and removes snapshots of 100,000 small files, while writers append to
// files among them. It measures the time, and the writers' rate beside theirs alone.
//
// The row "erasure" reads 1 GiB that no cache has from six workers: from three replicas, from six
// shards, and from four while two of the workers are stopped.
//
// The row "inodes" runs only if -only names it. It fills a master with empty files, and
// measures its operations, its memory, its restart, and a new master that catches up under load.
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
	"strings"
	"time"

	"millrace/bench/rig"
	"millrace/bench/score"
)

func main() { os.Exit(rig.Main("bench-native", run)) }

// bench is one run of the whole.
type bench struct {
	binary, dir string
	runs        int
	results     score.Results
}

func run(ctx context.Context, args []string) (err error) {
	b, flags := &bench{}, flag.NewFlagSet("bench-native", flag.ContinueOnError)
	flags.StringVar(&b.binary, "millrace", "bin/millrace", "the binary to measure")
	flags.IntVar(&b.runs, "runs", 3, "interleaved runs")
	only := flags.String("only", "", "rows, separated by commas: big, small, tiny, append, create, rename, unlink, lock, read, repair, snapshot, erasure, inodes; empty for all but inodes")
	who := flags.String("sides", strings.Join(allSides(), ","), "who takes turns at the rows, separated by commas")
	scale := flags.Float64("scale", 1, "factor for the sizes and counts of all rows but inodes")
	peers := flags.Bool("peers", true, "measure JuiceFS, if juicefs and redis-server are on PATH")
	inodes := flags.Int("inodes", 10_000_000, "number of inodes in the row inodes")
	offline := flags.Bool("offline", true, "make all but the last 100,000 inodes in the stopped master's state machine; false: all through the SDK")
	window := flags.Duration("window", 20*time.Second, "length of one run of random operations in the row inodes")
	dir := flags.String("dir", os.TempDir(), "directory on the disk to measure")
	out := flags.String("json", "bench/out/native.json", "where the JSON goes; empty for nowhere")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch {
	case b.runs < 1 || *scale <= 0 || *window <= 0:
		return errors.New("-runs, -scale and -window must be positive")
	case *inodes < fewInodes:
		return fmt.Errorf("-inodes must be at least %d", fewInodes)
	case os.Geteuid() != 0:
		return errors.New("it needs root, to mount and to drop the kernel's caches")
	}
	chosen, others, err := choose(rows(*scale), *only)
	if err != nil {
		return err
	}
	sides, err := chooseSides(*who, *peers)
	if err != nil {
		return err
	}
	if *dir, err = filepath.Abs(*dir); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(*dir, "millrace-native-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if len(chosen) > 0 {
		err = b.measureRows(ctx, chosen, sides)
	}
	if err == nil && slices.Contains(others, repairRow) {
		err = b.measureRepair(ctx, max(int64(1024**scale), 1)<<20)
	}
	if err == nil && slices.Contains(others, snapshotRow) {
		err = b.measureSnapshots(ctx, max(int(100_000**scale), dirFiles))
	}
	if err == nil && slices.Contains(others, erasureRow) {
		err = b.measureErasure(ctx, max(int64(1024**scale), 1)<<20)
	}
	if err == nil && slices.Contains(others, inodesRow) {
		err = b.measureInodes(ctx, *inodes, *window, *offline)
	}
	fmt.Println("\nMedians. CPU is that of all processes of a file system: for JuiceFS with Redis and the S3 server.")
	// What was measured before a failure is reported too.
	return errors.Join(err, b.results.Print(os.Stdout), b.results.Save(*out))
}

// choose returns the rows that -only names, and the names of those at which no sides take turns.
func choose(all []row, only string) (chosen []row, others []string, _ error) {
	if only == "" {
		return all, []string{repairRow, snapshotRow, erasureRow}, nil
	}
	for name := range strings.SplitSeq(only, ",") {
		switch i := slices.IndexFunc(all, func(r row) bool { return r.name == name }); {
		case i >= 0:
			chosen = append(chosen, all[i])
		case name == repairRow || name == snapshotRow || name == erasureRow || name == inodesRow:
			others = append(others, name)
		default:
			return nil, nil, fmt.Errorf("-only: there is no row %q", name)
		}
	}
	return chosen, others, nil
}
